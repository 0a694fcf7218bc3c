"""An engine whose objects change, and whose every decision is compared with a plain model. Subclasses add devices and volumes."""

from collections import Counter, defaultdict
from copy import copy
from random import Random

from kubesim.scheduler import SchedulingEngine
from tests.property.scheduler.plain_verdicts import name_of
from tests.property.seeded import Counterexample

COMMON_STEPS = {"submit": 10, "retry": 2, "try_out": 1, "end_pod": 5, "change_node": 2, "copy_engine": 0.3}
STEP_COUNT = 24


class EngineScene:
    """Each step is a method. ``stored`` has the objects as an apiserver would, by plural name and name. Its Pods are the bound ones.

    A subclass has the methods ``new_node``, ``new_pods``, ``check``, ``check_filters``, ``confirm`` and ``release``.
    """

    def __init__(self, seed, changes):
        self.rng = Random(seed)
        self.changes = changes  # the weights of the subclass's own steps
        self.engine = SchedulingEngine(seed=seed)
        self.stored = defaultdict(dict)
        self.refused = []
        self.explained_pod = None  # a Pod like the latest ones, which is only explained
        self.history = []
        self.outcomes = Counter()
        self.number = 0
        self.node_names = [f"n{number}" for number in range(self.rng.randint(2, 4))]

    def run(self):
        steps = COMMON_STEPS | self.changes
        for step in self.rng.choices(list(steps), steps.values(), k=STEP_COUNT):
            self.history.append(step)
            getattr(self, step)()
            if self.explained_pod and step not in ("submit", "retry"):  # its results are cached from before the change
                self.check_filters(self.explained_pod, self.engine.explain(self.explained_pod))
        self.engine.check()

    def set(self, resource, obj):
        self.stored[resource][name_of(obj)] = obj
        self.engine.set_object(resource, obj)

    def remove(self, resource, name):
        self.engine.remove_object(resource, self.stored[resource].pop(name))

    def objects(self):
        return defaultdict(list, {resource: list(by_name.values()) for resource, by_name in self.stored.items()})

    def new_name(self, prefix):
        self.number += 1
        return f"{prefix}-{self.number}"

    def pod(self, name, fields):
        metadata = {"name": name, "namespace": "default", "uid": name, "labels": {}}
        return {"kind": "Pod", "metadata": metadata, "spec": {"containers": [{"name": "main", "image": "app:1"}]} | fields}

    def set_node(self, name):
        self.stored["nodes"][name] = self.new_node(name)
        self.engine.add_node(self.stored["nodes"][name])

    def change_node(self):
        """Change, remove or restore a node. A restored node may get another's row."""
        name = self.rng.choice(self.node_names)
        if name in self.stored["nodes"] and len(self.stored["nodes"]) > 1 and self.rng.random() < 0.4:
            del self.stored["nodes"][name]
            self.engine.remove_node(name)
        else:
            self.set_node(name)

    def end_pod(self):
        if bound := self.stored["pods"]:
            pod = bound.pop(self.rng.choice(list(bound)))
            self.engine.remove_pod(pod)
            self.release(pod)

    def copy_engine(self):
        self.engine = self.engine.copy()

    def submit(self):
        *pods, self.explained_pod = self.new_pods(self.rng.choice([2, 2, 3, 4]))
        self.refused += self.schedule(pods)

    def retry(self):
        if self.refused:
            self.refused += self.schedule([self.refused.pop(self.rng.randrange(len(self.refused)))])

    def try_out(self):
        """A trial decides rightly, and leaves nothing behind."""
        pods = self.new_pods(self.rng.randint(1, 2))
        stored = defaultdict(dict, {resource: copy(by_name) for resource, by_name in self.stored.items()})
        with self.engine.trial():
            getattr(self, self.rng.choice(["end_pod", "change_node", *self.changes]))()
            self.schedule(pods)
        self.stored = stored
        self.refused += pods

    def schedule(self, pods):
        """Schedule Pods together, check each decision, and return the refused Pods."""
        explained = self.rng.random() < 0.5 and self.engine.explain(pods[0])  # a decision must also be right without this warm-up
        bound = []
        for pod, result in zip(pods, self.engine.schedule_all(pods), strict=True):
            self.history.append(f"    {name_of(pod)}: {result.result} {result.node_name or result.message}")
            self.outcomes[result.result] += 1
            self.check(pod, result, explained if pod is pods[0] else None)
            if result.node_name:
                bound.append(pod | {"spec": pod["spec"] | {"nodeName": result.node_name}})
                self.stored["pods"][name_of(pod)] = bound[-1]
        for pod in bound:
            if not self.engine.is_in_trial and self.rng.random() < 0.7:  # otherwise it stays assumed
                self.confirm(pod)
                self.engine.add_pod(pod)
        return [pod for pod in pods if name_of(pod) not in self.stored["pods"]]

    def demand(self, holds, pod, problem, **inputs):
        if not holds:
            objects = {f"{resource}/{name}": obj for resource, by_name in self.stored.items() for name, obj in by_name.items()}
            raise Counterexample(f"{name_of(pod)} {problem}", pod=pod, **inputs, **objects, steps="\n".join(self.history))

    def check_explanation(self, pod, explained, fitting):
        self.demand(explained["totals"].keys() == fitting.keys(), pod, "passes other nodes", expected=fitting, explained=explained)

    def check_nodes(self, pod, result, explained, fitting):
        """The filters pass the nodes in ``fitting``, and the Pod goes to a best one."""
        self.demand(result.result != "error", pod, "must get no error")
        self.demand(result.node_name in fitting if fitting else not result.node_name, pod, "is decided wrongly", expected=fitting)
        if explained:
            self.check_explanation(pod, explained, fitting)
            totals = explained["totals"]
            self.demand(totals.get(result.node_name) == max(totals.values(), default=None), pod, "is not on a best node", totals=totals)
