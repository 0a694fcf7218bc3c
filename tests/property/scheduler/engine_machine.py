"""The state machine of a ``SchedulingEngine`` that is used as a library. test_scheduler_machine.py has the claims."""

from contextlib import ExitStack

from hypothesis.stateful import RuleBasedStateMachine, invariant

from kubesim import SchedulingEngine
from kubesim.api.meta import name_of, uid_of, with_field
from tests.property.scheduler.machine_inputs import (
    CLUSTER_CHOICES,
    FEATURES,
    NODE_NAMES,
    NODE_VALUES,
    OBJECT_STATES,
    ZONES,
    NodeShape,
    changed_shape,
    exclusive_storage,
    first_pods,
    scheduler_config,
    smallest_sample,
    spare_nodes,
)
from tests.property.scheduler.machine_steps import BOOLEANS, CHOICES, TEMPLATE_NUMBERS, first_step, pick, step, subtle
from tests.property.scheduler.new_engine import (
    Contents,
    SearchOrder,
    accepts,
    bound_to,
    check_contents,
    check_probes,
    new_engine,
    outcome_of,
    search_position,
)

PREEMPTED = {"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}


class EngineMachine(RuleBasedStateMachine):
    """Each rule changes the engine and ``contents`` alike. A *probe* asks for a Pod's decision, and does not place the Pod."""

    def __init__(self):
        super().__init__()
        self.engine = None
        self.contents = Contents()
        self.order = SearchOrder()
        self.shapes = {}  # of the named nodes, also of those that have left
        self.pod_count = 0
        self.patches = ExitStack()
        self.trials = []  # each open trial, with what its undo must restore

    @first_step(**CLUSTER_CHOICES, tie_break=("first", "seeded"), is_brief=BOOLEANS)
    def begin(self, templates, spare_count, is_full, percentages, other_profile, tie_break, is_brief):
        self.is_brief = is_brief
        self.patches.enter_context(smallest_sample(spare_count))
        config, plugins = scheduler_config(percentages, other_profile, tie_break=tie_break)
        self.engine = SchedulingEngine(config, scheduler_plugins=plugins, copies_input=False)
        self.templates = [template.pod(f"template{number}") for number, template in enumerate(templates)]
        for resource, obj in exclusive_storage().items():
            self.store_object(resource, obj)
        for node in spare_nodes(spare_count):
            self.store_node(node)
        for name, zone in zip(NODE_NAMES[:3], ZONES * 2):
            self.add_node(name, zone)
        for pod in first_pods() if is_full else ():
            self.store_pod(pod)

    @invariant()
    def holds_the_same_state(self):
        check_contents(self.engine, self.contents)
        self.order.check(self.engine)

    @invariant()
    def decides_as_new_engine(self):
        nominated = [pod for pod, _ in self.contents.nominations.values()]
        check_probes(self.engine, self.contents, self.templates + nominated[-2:], self.is_brief)

    def teardown(self):
        self.patches.close()

    @step(2, is_brief=(True, True, False))
    def set_probes(self, is_brief):
        """A full diagnosis comes from the numpy plugins, which have caches of their own."""
        self.is_brief = is_brief

    @step(1)
    def check_caches(self):
        self.engine.check()

    # -- nodes and other objects

    @step(4, name=NODE_NAMES, zone=ZONES)
    def add_node(self, name, zone):
        """A node that returns under its name finds its Pods and nominations."""
        if name not in self.contents.nodes:
            self.shapes[name] = NodeShape(zone=zone)
            self.store_node(self.shapes[name].node(name))

    @step(6, name=NODE_NAMES, field=tuple(NODE_VALUES))
    def change_node(self, name, field):
        if name in self.contents.nodes:
            self.shapes[name] = changed_shape(self.shapes[name], field)
            self.store_node(self.shapes[name].node(name))

    @step(3, name=(*NODE_NAMES, "spare2"), with_pods=BOOLEANS)
    def remove_node(self, name, with_pods):
        self.engine.remove_node(name)
        self.contents.nodes.pop(name, None)
        self.order.update(name, None)
        for pod in list(self.contents.pods.values()) if with_pods else ():
            if pod["spec"]["nodeName"] == name:
                self.delete(pod)

    @subtle
    @step(5, resource=(*OBJECT_STATES, "poddisruptionbudgets"))
    def change_object(self, resource):
        if not accepts(self.engine, resource):
            return
        states = OBJECT_STATES[resource]
        old = self.contents.objects.get(resource)
        index = next((index for index, state in enumerate(states) if state is old), -1)
        if new := states[(index + 1) % len(states)]:
            self.store_object(resource, new)
        else:
            self.engine.remove_object(resource, self.contents.objects.pop(resource))

    # -- Pods

    @step(10, template=TEMPLATE_NUMBERS, count=(1, 1, 2, 4))
    def schedule(self, template, count):
        """The new engine gets the Pods one by one, and the old one as a batch."""
        pods = [self.new_pod(template) for _ in range(count)]
        self.place(pods)

    @step(3, choice=CHOICES)
    def retry_preemptor(self, choice):
        for pod, _ in pick(self.contents.nominations.values(), choice):
            self.place([pod])

    @step(6, template=TEMPLATE_NUMBERS, name=NODE_NAMES, priority=(0, 0, 3, 7), start_minute=(1, 2, 3))
    def add_bound_pod(self, template, name, priority, start_minute):
        """The node may be full, or not exist."""
        pod = with_field(bound_to(self.new_pod(template), name), ("spec", "priority"), priority)
        self.store_pod(pod | {"status": {"startTime": f"2026-01-01T00:0{start_minute}:00Z"}})

    @step(5, choice=CHOICES)
    def remove_pod(self, choice):
        for pod in pick(self.contents.pods.values(), choice):
            self.delete(pod)

    @step(2, choice=CHOICES)
    def confirm_pod(self, choice):
        for pod in pick([pod for uid, pod in self.contents.pods.items() if self.engine.cache.is_assumed(uid)], choice):
            self.store_pod(pod)

    # -- preemption

    @step(4, template=TEMPLATE_NUMBERS, name=NODE_NAMES)
    def nominate(self, template, name):
        self.store_nomination(self.new_pod(template), name)

    @step(4, template=TEMPLATE_NUMBERS)
    def preempt(self, template):
        """The victims stay on their node, as terminating Pods."""
        pod = self.new_pod(template)
        post_filter = self.engine.loop_calls.decide(self.engine.parse(pod), brief=True).post_filter
        if not (post_filter and post_filter.preemption):
            return
        chosen = post_filter.preemption.chosen
        self.store_nomination(pod, chosen.node_name)
        for victim in [self.contents.pods[info.uid] for info in chosen.victims]:
            self.delete(victim)
            terminating = with_field(victim, ("metadata", "deletionTimestamp"), "2026-01-01T01:00:00Z")
            self.store_pod(with_field(terminating, ("status", "conditions"), [PREEMPTED]))

    @step(1, choice=CHOICES, name=NODE_NAMES)
    def move_nomination(self, choice, name):
        for pod, _ in pick(self.contents.nominations.values(), choice):
            self.store_nomination(pod, name)

    @step(5, choice=CHOICES, are_all=BOOLEANS)
    def delete_preemptors(self, choice, are_all):
        """Some caches are used only while no Pod is nominated."""
        nominations = list(self.contents.nominations.values())
        for pod, _ in nominations if are_all else pick(nominations, choice):
            self.delete(pod)

    @step(1, choice=CHOICES, name=NODE_NAMES)
    def bind_preemptor(self, choice, name):
        for pod, _ in pick(self.contents.nominations.values(), choice):
            self.store_pod(bound_to(pod, name))

    # -- trials and copies

    @step(2)
    def open_trial(self):
        saved = (self.contents.copy(), SearchOrder(self.order.zones), dict(self.shapes), search_position(self.engine))
        self.trials.append((self.engine.trial().__enter__(), saved))

    @step(3, is_kept=(False, False, True))
    def close_trial(self, is_kept):
        if not self.trials:
            return
        trial, saved = self.trials.pop()
        if is_kept:
            trial.keep()
        trial.__exit__(None, None, None)
        if not is_kept:
            self.contents, self.order, self.shapes, position = saved
            assert search_position(self.engine) == position

    @step(0.3)
    def continue_with_copy(self):
        if not self.trials:
            position = search_position(self.engine)
            self.engine = self.engine.copy()
            assert search_position(self.engine) == position

    # -- helpers

    def new_pod(self, template):
        """The Pods of a template share its spec, as those of a controller do."""
        self.pod_count += 1
        pod = self.templates[template]
        return pod | {"metadata": pod["metadata"] | {"name": f"p{self.pod_count}", "uid": f"uid-p{self.pod_count}"}}

    def place(self, pods):
        reference = new_engine(self.engine, self.contents, pods)
        for pod, decision in zip(pods, self.engine.schedule_all(pods), strict=True):
            assert outcome_of(decision) == outcome_of(reference.schedule(pod)), name_of(pod)
            if decision.node_name:
                self.contents.pods[uid_of(pod)] = bound_to(pod, decision.node_name)
                self.contents.nominations.pop(uid_of(pod), None)

    def store_node(self, node):
        self.engine.add_node(node)
        self.contents.nodes[name_of(node)] = node
        self.order.update(name_of(node), node)

    def store_object(self, resource, obj):
        self.engine.set_object(resource, obj)
        self.contents.objects[resource] = obj

    def store_pod(self, pod):
        self.engine.add_pod(pod)
        self.contents.pods[uid_of(pod)] = pod
        self.contents.nominations.pop(uid_of(pod), None)

    def store_nomination(self, pod, node_name):
        pod = with_field(pod, ("status", "nominatedNodeName"), node_name)
        self.engine.nominate(pod, node_name)
        self.contents.nominations[uid_of(pod)] = (pod, node_name)

    def delete(self, pod):
        self.engine.remove_pod(pod)
        self.contents.pods.pop(uid_of(pod), None)
        self.contents.nominations.pop(uid_of(pod), None)


def tour(machine):
    """Make each kind of change, and yield after each. The machine's templates must have the ``FEATURES``, in that order."""
    yield machine.change_node(name="n0", field="has_image")
    for resource, states in OBJECT_STATES.items():
        for _ in states[:2]:
            yield machine.change_object(resource=resource)
    for field in NODE_VALUES:
        yield machine.change_node(name="n1", field=field)
    for feature in ("host port", "exclusive claim", "zone anti-affinity"):
        yield machine.add_bound_pod(template=FEATURES.index(feature), name="n2", priority=0, start_minute=1)
        yield machine.remove_pod(choice=-1)
    yield machine.nominate(template=FEATURES.index("host anti-affinity"), name="n0")
    yield machine.remove_node(name="n0", with_pods=True)
    yield machine.add_node(name="n3", zone="y")  # it takes the row of n0
    yield machine.add_node(name="n0", zone="x")
    yield machine.move_nomination(choice=0, name="n3")
    machine.open_trial()
    machine.remove_node(name="n2", with_pods=False)
    yield machine.schedule(template=0, count=2)
    yield machine.close_trial(is_kept=False)
    yield machine.delete_preemptors(choice=0, are_all=True)
