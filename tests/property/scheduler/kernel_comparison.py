"""Gives the same nodes and Pods to the compiled kernels and to the numpy plugins. test_scheduler_kernels.py has the properties."""

from kubesim.kernel.rng import Stream
from kubesim.scheduler import Profile, SchedulerConfig, SchedulingEngine
from kubesim.scheduler.config.profile import DEFAULT_PLUGINS
from tests.property.scheduler.differences import PROFILE, assert_compiled_totals_equal_numpy, assert_same_choice, numpy_totals


class Comparison:
    """An engine, and a model that asks the numpy plugins and draws among their best nodes with an equal stream."""

    def __init__(self, rng, plugins=DEFAULT_PLUGINS):
        config = SchedulerConfig(profiles=(Profile(plugins=plugins),), tie_break=rng.choice(["first", "seeded", "seeded"]))
        version = rng.choice(["1.34", "1.36"])  # they differ in the balance score
        self.engine, self.model = (SchedulingEngine(config, kubernetes_version=version, copies_input=False) for _ in range(2))
        self.stream = Stream(0, "scheduler") if config.tie_break == "seeded" else None
        self.pod_count = 0

    @property
    def scan(self):
        return self.engine.profile_set.placers[PROFILE].scanner.scan

    def both(self, method, *arguments):
        for engine in (self.engine, self.model):
            getattr(engine, method)(*arguments)

    def copy_of(self, template):
        self.pod_count += 1
        name = f"p{self.pod_count}"
        return {**template, "metadata": {**template["metadata"], "name": name, "uid": name}}

    def bind(self, template, node_name):
        self.both("add_pod", self.copy_of({**template, "spec": {**template["spec"], "nodeName": node_name}}))

    def expected_node(self, pod):
        totals = numpy_totals(self.model, pod)
        if not totals:
            return ""
        highest = max(totals.values())
        best = [name for name, total in totals.items() if total == highest]
        return best[self.stream.below(len(best))] if self.stream and len(best) > 1 else best[0]

    def assert_same_placement(self, template, count):
        """Place identical Pods. Compare the score of every node for the first, and the chosen node for each."""
        assert_compiled_totals_equal_numpy(self.engine, template)
        pods = [self.copy_of(template) for _ in range(count)]
        for pod, result in zip(pods, self.engine.schedule_all(pods), strict=True):
            assert_same_choice(result.node_name, self.expected_node(pod), self.model, pod)
            if result.node_name:
                self.model.add_pod({**pod, "spec": {**pod["spec"], "nodeName": result.node_name}})
