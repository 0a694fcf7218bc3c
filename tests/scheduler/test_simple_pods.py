"""The compiled cycle equals the numpy plugins on full clusters that change: in nodes, messages, victims, and the GPU columns.

The two share the rule of which Pods may preempt, so each failed attempt is also compared with a plain form of that rule.
"""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest
from hypothesis import example

from kubesim._core.scheduler.cycle import Undecided
from kubesim._core.scheduler.scan import UNDECIDED
from kubesim.api.gpus import DEVICES_ANNOTATION, GPU, SHARE_LABEL
from kubesim.scheduler import PluginConfig, Profile, SchedulerConfig, SchedulingEngine
from kubesim.scheduler.config.profile import DEFAULT_PLUGINS
from kubesim.scheduler.placement import routes
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from tests.property.seeded import for_seeds
from tests.scheduler.builders import node, pod
from tests.scheduler.random_clusters import HOST, PREFERRED, REQUIRED

PREEMPTED = {"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}
FPGA = "example.com/fpga"
HARD_DEFAULT = {"topologyKey": "pool", "maxSkew": 2, "whenUnsatisfiable": "DoNotSchedule"}


class NoCompiledCycle:
    def choose(self, *_):
        return UNDECIDED

    def reject(self, *_):
        return None

    def attempt(self, *_):
        return Undecided("the test")

    fits = choose
    filter_step = feasible = reject


def random_config(rng, seed):
    arguments = {
        "NodeResourcesFit": rng.choice([{}, {}, {"scoringStrategy": {"type": "MostAllocated"}}, {"ignoredResources": [FPGA]}]),
        "DefaultPreemption": rng.choice([{}, {"minCandidateNodesAbsolute": 2}, {"minCandidateNodesAbsolute": 0}]),
        "PodTopologySpread": rng.choice([{}, {}, {"defaultingType": "List", "defaultConstraints": [HARD_DEFAULT]}]),
    }
    dropped = rng.choice(["", "", "", "", "", "DynamicResources", "DynamicResources", "DefaultPreemption"])
    plugins = [replace(each, arguments=arguments.get(each.name, {})) for each in DEFAULT_PLUGINS if each.name != dropped]
    profile = Profile(plugins=(*plugins, *[PluginConfig("GpuDevices")] * (seed % 2)))
    tie_break, percentage = rng.choice(["first", "seeded"]), rng.choice([100, 0])
    return SchedulerConfig((profile,), tie_break=tie_break, tries_all_nodes=rng.random() < 0.2, percentage=percentage)


def random_node(rng, name):
    extra = rng.choice([{}, {GPU: "2"}, {GPU: "3"}, {GPU: "2", FPGA: "1"}])
    taints = rng.choice([[]] * 6 + [["spot=yes:NoSchedule"], ["slow=yes:PreferNoSchedule"]])
    more = {"extra": extra, "taints": taints, "labels": {"pool": rng.choice("ab")}, "unschedulable": rng.random() < 0.05}
    return node(name, rng.choice(["1", "4", "4", "6"]), rng.choice(["4Gi", "8Gi"]), rng.choice(["3", "110"]), **more)


def random_pod(rng, name, scale=1):
    labels = {"team": rng.choice("abc"), **rng.choice([{}, {}, {SHARE_LABEL: rng.choice(["300", "450", "800"])}])}
    extra = {} if SHARE_LABEL in labels else rng.choice([{}] * 5 + [{GPU: "1"}, {GPU: "2"}, {FPGA: "1"}])
    spec = rng.choice(
        [{}] * 4 + [{"nodeSelector": {"pool": "a"}}, {"tolerations": [{"operator": "Exists"}]}, {"preemptionPolicy": "Never"}]
    )
    cpu = rng.choice([f"{scale}", f"{2 * scale}", f"{rng.randrange(100, 3000) * scale}m", ""])
    return pod(name, cpu, rng.choice(["", "1Gi", "3Gi"]), labels=labels, extra=extra, priority=rng.choice([-5, 0, 0, 10, 10, 500]), **spec)


def random_relations(rng):
    """Return spec fields with one kind of spread or affinity."""
    term = {"topologyKey": rng.choice([HOST, HOST, "pool"]), "labelSelector": {"matchLabels": {"team": rng.choice("abd")}}}
    if rng.random() < 0.3:
        term["labelSelector"] = rng.choice([{}, {"matchExpressions": [{"key": "team", "operator": "NotIn", "values": ["a", "c"]}]}])
    if rng.random() < 0.4:
        rule = {"maxSkew": 1, "whenUnsatisfiable": rng.choice(["DoNotSchedule", "ScheduleAnyway"])}
        return {"topologySpreadConstraints": [term | rule | rng.choice([{}, {}, {"matchLabelKeys": [SHARE_LABEL]}])]}
    term |= rng.choice([{}, {}, {"namespaceSelector": {"matchLabels": {"shared": "yes"}}}])
    terms = rng.choice([{REQUIRED: [term]}, {PREFERRED: [{"weight": 50, "podAffinityTerm": term}]}])
    return {"affinity": {rng.choice(["podAffinity", "podAntiAffinity", "podAntiAffinity"]): terms}}


class World:
    """An engine, and what the loop and the kubelets would do around it."""

    version = "1.36"

    def __init__(self, seed, is_compiled):
        self.rng = rng = Random(seed)
        config = random_config(rng, seed)
        self.engine, self.is_compiled = SchedulingEngine(config, kubernetes_version=self.version), is_compiled
        self.placer = self.engine.profile_set.placers["default-scheduler"]
        self.may_preempt = any(each.name == "DefaultPreemption" for each in config.profiles[0].plugins)
        if not is_compiled:
            self.placer.compiled = NoCompiledCycle()
        self.size = 140 if seed % 8 > 5 else rng.choice([3, 8])
        self.pending, self.victims = [], []
        self.has_relations = seed % 3 > 0
        for number in range(self.size):
            self.engine.add_node(random_node(rng, f"n{number}"))
        for number in range(2 * self.size * (self.size > 100)):
            self.engine.schedule(random_pod(rng, f"old-{number}", scale=2))

    def step(self, number):
        rng, engine = self.rng, self.engine
        match rng.randrange(20):
            case 0:
                engine.add_node(random_node(rng, f"n{rng.randrange(self.size + 2)}"))
            case 1 if rng.random() < 0.3:
                engine.remove_node(f"n{rng.randrange(self.size)}")
            case 2 if engine.cache.pods:
                engine.cache.remove(rng.choice(list(engine.cache.pods)))
            case 3 | 4 | 5 if self.victims:
                engine.cache.remove(self.victims.pop(0))
            case 6 | 7 if assumed := list(filter(engine.cache.is_assumed, engine.cache.pods)):
                self.show(engine.cache.get(rng.choice(assumed)), startTime=f"2026-01-0{rng.randrange(1, 5)}T00:00:00Z")
            case 8 if rng.random() < 0.2:
                budget = {"metadata": {"name": "c", "namespace": "default"}, "spec": {"selector": {"matchLabels": {"team": "c"}}}}
                engine.set_object("poddisruptionbudgets", budget | {"status": {"disruptionsAllowed": rng.randrange(2)}})
            case 9 if rng.random() < 0.3:  # bound elsewhere, with or without its GPU
                other = random_pod(rng, f"bound-{number}")
                other["metadata"]["annotations"] = rng.choice([{}, {DEVICES_ANNOTATION: "1"}])
                engine.add_pod({**other, "spec": {**other["spec"], "nodeName": f"n{rng.randrange(self.size)}"}})
            case 10 if self.has_relations:
                engine.set_object("services", {"metadata": {"name": "s"}, "spec": {"selector": {"team": rng.choice("abd")}}})
                engine.set_object("namespaces", {"metadata": {"name": "default", "labels": {"shared": rng.choice(["yes", "no"])}}})
        if self.pending and rng.random() < 0.4:
            return self.attempt(self.pending.pop(rng.randrange(len(self.pending))))
        return self.attempt(self.new_pod(number))

    def new_pod(self, number):
        rng = self.rng
        obj = random_pod(rng, f"p{number}")
        if self.has_relations and rng.random() < 0.35:
            obj["spec"] |= random_relations(rng)
        return obj

    def show(self, info, metadata=(), **status):
        obj = {**info.obj, "metadata": {**info.obj["metadata"], **dict(metadata)}, "status": {**info.obj["status"], **status}}
        shown = self.engine.memo.info({**obj, "spec": {**obj["spec"], "nodeName": info.node_name}})
        (self.engine.cache.add if self.engine.cache.is_assumed(info.uid) else self.engine.cache.update)(shown)

    def attempt(self, obj):
        engine, info = self.engine, self.engine.memo.info(obj)
        feasible = self.placer.feasible(info).tolist() if self.rng.random() < 0.2 else None
        decision = engine.loop_calls.decide(info, brief=self.is_compiled)
        outcome = decision.post_filter
        chosen = outcome.preemption.chosen if outcome and outcome.preemption else None
        was_compiled = not decision.node_name and not decision.has_diagnosis
        diagnosis = self.placer.later_diagnosis(info)() if was_compiled else decision.diagnosis
        rejections = diagnosis and [diagnosis.rejection(row) for row in engine.table.node_rows()]
        if not decision.node_name and self.may_preempt:
            assert decision.message.partition("not eligible due to ")[2] == self.plain_ineligibility(obj, diagnosis)
        victims = chosen and ([each.key for each in chosen.victims], chosen.violation_count)
        if decision.node_name:
            assert engine.loop_calls.reserve(info, decision.node_name) is None
        elif chosen:
            self.preempt(info, chosen)
        elif outcome and outcome.clears_nomination:
            engine.nominator.remove(info.uid)
        elif info.nominated_node:
            self.pending.append(obj)
        return (
            decision.node_name,
            decision.message,
            decision.unschedulable_plugins,
            outcome and outcome[:4],
            victims,
            feasible,
            rejections,
            decision.is_nominated,
        ), was_compiled

    def plain_ineligibility(self, obj, diagnosis):
        """Return why a Pod that fits nowhere may not preempt, or "" (PodEligibleToPreemptOthers)."""
        if obj["spec"].get("preemptionPolicy") == "Never":
            return "preemptionPolicy=Never."
        row = self.engine.table.find(obj.get("status", {}).get("nominatedNodeName", ""))
        if row < 0:
            return ""
        _plugin, rejection = diagnosis.rejection(row)
        neighbours = [each.obj for each in self.engine.table.pods[row].values()]
        victims = [each for each in neighbours if PREEMPTED in each["status"].get("conditions", ())]
        has_lower_victim = any(each["spec"]["priority"] < obj["spec"]["priority"] for each in victims)
        return "a terminating pod on the nominated node." if has_lower_victim and rejection.is_resolvable else ""

    def preempt(self, info, chosen):
        self.engine.nominator.add(info, chosen.node_name)
        self.pending.append({**info.obj, "status": {"phase": "Pending", "nominatedNodeName": chosen.node_name}})
        for victim in chosen.victims:
            self.victims.append(victim.uid)
            if self.rng.random() < 0.5:
                self.show(victim, {"deletionTimestamp": "2026-02-01T00:00:00Z"}, conditions=[PREEMPTED])


def assert_columns_equal_the_reference(engine):
    plugin = engine.frameworks["default-scheduler"].gpu_devices
    free_NG, largest_N = engine.table.gpu_free(), engine.table.gpu_largest()
    for row in range(engine.table.row_count):
        free = plugin.free_row(row)
        assert free_NG[row].tolist() == free + [0] * (free_NG.shape[1] - len(free))
        assert [bool(largest_N[row] < need) for need in (300, 800, 1000)] == [
            bool(plugin.filter_row((0, each), row)) for each in (300, 800, 1000)
        ]


def compare(seed, steps=160):
    compiled, reference, seen = World(seed, True), World(seed, False), Counter()
    for number in range(steps):
        (found, was_compiled), (expected, _) = compiled.step(number), reference.step(number)
        assert found == expected, number
        seen.update(compiled=was_compiled, preempted=bool(found[4]), gpu="no GPU" in found[1], waited="terminating pod" in found[1])
        if seed % 2 and number % 20 == 0:
            assert_columns_equal_the_reference(compiled.engine)
    compiled.engine.table.check()
    return seen + Counter(compiled.engine.routes().python)


@for_seeds(count=4)
@example(seed=3)  # it reaches each case of the rule of eligibility
def test_decisions_equal_those_of_the_numpy_plugins(seed):
    assert not compare(seed)[routes.OTHER]


@pytest.mark.slow
def test_the_compared_decisions_include_preemptions_and_gpus():
    seen = sum(map(compare, range(24)), Counter())
    assert seen["compiled"] > 1000 and seen["preempted"] > 300 and min(seen["gpu"], seen["waited"]) > 20, seen
    assert not seen[routes.OTHER], seen


class PlainGpuDevices(GpuDevices):
    name = "GpuDevices"


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_compiled_reserve_assigns_the_gpus_that_the_plugin_does(seed):
    engines = [SchedulingEngine(tie_break="first", scheduler_plugins=[plugin]) for plugin in (GpuDevices, PlainGpuDevices)]
    assigned = []
    for engine in engines:
        rng = Random(seed)
        for number in range(3):
            engine.add_node(node(f"n{number}", "400", "1Ti", extra={GPU: "4"}))
        found = []
        for number in range(150):
            found.append(engine.schedule(random_pod(rng, f"p{number}")).pod.gpus)
            if engine.cache.pods and rng.random() < 0.4:
                engine.cache.remove(rng.choice(list(engine.cache.pods)))
        assigned.append(found)
    assert assigned[0] == assigned[1] and sum(map(bool, assigned[0])) > 20
