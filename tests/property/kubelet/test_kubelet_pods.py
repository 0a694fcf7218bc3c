"""What a kubelet reports equals a plain model: each run of each container, the Pods that it admits, and those that it evicts."""

from collections import defaultdict
from math import floor, inf

import pytest
from hypothesis import example

from kubesim.api import meta
from kubesim.api.conditions import is_true
from kubesim.apiserver.requests import patch
from kubesim.kernel.time import EPOCH_NS, SECOND
from kubesim.kubelet.models.contract import Image
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.testing.generate.choices import MERGED, OneOf, maybe, rarely
from kubesim.testing.generate.specs import FLAG, manifest
from tests.kubelet.world import World, container, pod
from tests.property.kubelet.pod_model import Downtime, Probe, Program, Run, all_runs, is_restarted, probe_times, terminated
from tests.property.seeded import drawing, for_seeds

INSTANT = Latencies(*[(1_000, 1_000)] * 7)
SLOW = Latencies(*[(3 * SECOND, 3 * SECOND)] * 7)
CODES = OneOf([0], [0], [1], [1, 0], [2, 1, 1, 0])
PROBE = [OneOf(0, 4), OneOf(2, 5), OneOf(1, 2, 3)]
STOP = {"stop_delay": maybe(1.5, 8.5, 99), "pre_stop": rarely(3)}
# The fractions keep two causes from falling on one instant. A container that may end while it is being stopped obeys at once.
WORK = {"run_for": OneOf(3.013, 17.013, 400.013, 700.013), "codes": CODES, "restart_codes": maybe(rarely([1], [2]))}
READINESS = {"probe_kind": "readiness", "probe": PROBE, "turn": OneOf(0, 6.5)}
SLOW_START = {"probe_kind": "startup", "probe": [0, 2, 9], "turn": 6.5}
KILLING_PROBE = {
    "probe_kind": OneOf("liveness", "startup"),
    "probe": [OneOf(1, 4), *PROBE[1:]],
    "turn": OneOf(2.5, 11.5, 32.5, 360.5, 650.5),
    "stop_delay": 0.003,
    "stop_code": maybe(0),
}
INIT = OneOf({"role": "init", **WORK, "run_for": 2.017}, {"role": "sidecar", **STOP, MERGED: maybe(READINESS, SLOW_START)})
GRACE = 5
MAIN = {"role": "main", MERGED: OneOf(WORK, WORK | READINESS, STOP, STOP | READINESS, KILLING_PROBE)}


def new_world(latencies=INSTANT, **options):
    return World(model=DefaultModel(latencies=latencies, images={"*": Image(0)}), **options)


def draw_programs(draw):
    for number, fields in enumerate(draw([maybe(INIT), maybe(INIT), rarely(INIT), MAIN, maybe(MAIN)])):
        program = Program(f"c{number}", **fields)
        probe = program.probe and Probe(*program.probe)
        yield program._replace(codes=tuple(program.codes), restart_codes=tuple(program.restart_codes), probe=probe)


def container_of(program):
    spec = container(program.name)
    if program.role == "sidecar":
        spec["restartPolicy"] = "Always"
    if program.restart_codes:
        rule = {"action": "Restart", "exitCodes": {"operator": "In", "values": list(program.restart_codes)}}
        spec |= {"restartPolicy": "Never", "restartPolicyRules": [rule]}
    if program.pre_stop:
        spec["lifecycle"] = {"preStop": {"sleep": {"seconds": program.pre_stop}}}
    if probe := program.probe:
        threshold = "successThreshold" if program.probe_kind == "readiness" else "failureThreshold"
        times = {"initialDelaySeconds": probe.delay, "periodSeconds": probe.period, threshold: probe.threshold}
        spec[f"{program.probe_kind}Probe"] = {"tcpSocket": {"port": 80}, **times}
    return spec


def pod_of(programs, **spec):
    annotations, containers = {}, defaultdict(list)
    for program in programs:
        settings = {
            "run-for": "never" if program.run_for == inf else program.run_for,
            "exit-code": ",".join(map(str, program.codes)),
            "stop-delay": program.stop_delay,
            "stop-exit-code": program.stop_code,
            "live-for" if program.probe_kind == "liveness" else "ready-after": program.turn,
        }
        annotations |= {f"kubesim.dev/{name}.{program.name}": str(value) for name, value in settings.items()}
        containers["containers" if program.role == "main" else "initContainers"].append(container_of(program))
    return pod(annotations=annotations, **containers, **spec)


def statuses_of(status):
    return {each["name"]: each for each in (*status.get("initContainerStatuses", ()), *status["containerStatuses"])}


def reported_runs(reports):
    runs = defaultdict(list)
    for time, status in reports:
        for name, each in statuses_of(status).items():
            is_running = "running" in each["state"]
            has_started = "waiting" not in each["state"] or "terminated" in each["lastState"]
            while has_started and each["restartCount"] >= len(runs[name]):  # a node that was cut off may have missed some reports
                if runs[name] and runs[name][-1].end == inf:
                    runs[name][-1] = runs[name][-1]._replace(end=time, code=None)
                runs[name].append(Run(time, inf, inf, 0))
            if is_running and each["ready"] and runs[name][-1].ready == inf:
                runs[name][-1] = runs[name][-1]._replace(ready=time)
            ended = each["lastState" if "waiting" in each["state"] else "state"].get("terminated")
            if ended and name in runs and runs[name][-1].end == inf:
                runs[name][-1] = runs[name][-1]._replace(end=time, code=ended["exitCode"])
    return runs


def check_summary(programs, status):
    """The phase and the conditions follow from the containers."""
    statuses = statuses_of(status)
    serving = [statuses[each.name] for each in programs if each.role != "init"]
    assert all("running" in each["state"] for each in serving if each["ready"])
    for condition in ("Ready", "ContainersReady"):
        assert is_true({"status": status}, condition) == all(each["ready"] for each in serving)
    if status["phase"] in ("Succeeded", "Failed"):
        assert not any("running" in each["state"] for each in statuses.values())
    elif all("containerID" in each for each in status["containerStatuses"]):
        assert status["phase"] == "Running" and is_true({"status": status}, "Initialized")
    else:
        assert status["phase"] == "Pending"


@pytest.mark.sampled(1 / 3)
@for_seeds(200)
@example(seed=2900269128)  # under OnFailure, a probe stops a container that exits with 0
@example(seed=3110456910)  # an init container succeeds after a back-off, and the next one fails
def test_containers_start_and_stop_as_in_the_model(seed):
    draw = drawing(seed)
    programs = list(draw_programs(draw))
    policy, grace, stop = draw([OneOf("Always", "OnFailure", "Never"), OneOf(5, 30), OneOf(3, 23, 103, 1503)])
    cause = draw(OneOf("deadline", "new deadline", "deletion", "second deletion"))
    world = new_world()
    deadline = {"activeDeadlineSeconds": stop} if cause == "deadline" else {}
    world.place(pod_of(programs, restartPolicy=policy, terminationGracePeriodSeconds=grace, **deadline))
    runs, end = all_runs(programs, policy, grace, stop + 1, Downtime())
    world.run(1)
    if cause == "new deadline":
        world.send(patch("pods", "default", "web", {"spec": {"activeDeadlineSeconds": stop}}))
    world.run(stop - 1)
    if cause == "second deletion" and stop < end:
        world.delete(gracePeriodSeconds=60)
        world.run(0)
    if "deletion" in cause:
        world.delete(gracePeriodSeconds=grace)
    world.run(100)

    expected = terminated(runs, min(end, stop - 1e-9), grace)
    reports = world.reports()
    actual = reported_runs(reports)
    assert actual.keys() == expected.keys(), programs
    for name, each in expected.items():
        assert actual[name] == [pytest.approx(run, abs=0.01) for run in each], (name, programs, policy, grace, stop, cause)
    for _, status in reports:
        check_summary(programs, status)
    assert world.has() == ("deadline" in cause)
    if end < stop or "deadline" in cause:
        has_failed = stop < end or any(each[-1].code for program, each in runs.items() if program.role != "sidecar")
        assert world.phases()[-1] == ("Failed" if has_failed else "Succeeded")


def draw_outage(draw, programs, policy):
    """Return the begin and the end of a fault. It begins shortly before or after something happens to a container."""
    runs, _ = all_runs(programs, policy, GRACE, 200, Downtime())
    times = [time for each in draw(OneOf(*runs.values()))[:4] for time in each[:3] if time < inf]
    begin = max(floor(draw(OneOf(*times))) + draw(OneOf(-3, -1, 0, 2)), 0) + 0.2505  # nothing else happens at this fraction
    return begin, begin + draw(OneOf(0.5, 4.5, 40.5, 400.5))


def as_seen_around(run, begin, end):
    """Return what a client learns of a run if the node is cut off. It hears of the last state only, and in the end."""

    def seen(time):
        return end if begin <= time < end + 0.001 else time

    if seen(run.end) == end:
        return Run(seen(run.start), run.ready if run.ready < begin else None, end, None)
    return Run(seen(run.start), seen(run.ready), run.end, run.code)


@for_seeds(100)
def test_the_model_also_holds_around_a_fault_of_the_kubelet(seed):
    """A partition holds up only the reports and the deletion. A kubelet that is down holds up its probes and starts too."""
    draw = drawing(seed)
    # Much of what a kubelet must resume is about probes, so the Pod with more of them is taken.
    programs = max((list(draw_programs(draw)) for _ in range(2)), key=lambda each: sum(program.probe is not None for program in each))
    policy, fault = draw([OneOf("Always", "Always", "OnFailure", "Never"), OneOf("crash", "crash", "pause", "pause", "partition")])
    begin, end = draw_outage(draw, programs, policy)
    stop = draw(OneOf(end - 0.25, end + 20.25, *[end + 200.25] * 3))  # the deletion
    world = new_world()
    world.place(pod_of(programs, restartPolicy=policy, terminationGracePeriodSeconds=GRACE))
    agent = world.kubelets.node("node-0")
    steps = [(begin, agent.disconnect), (stop, world.delete), (end, agent.reconnect)]
    if fault != "partition":
        steps += [(begin, lambda: agent.stop_kubelet(fault == "crash")), (end, agent.resume_kubelet)]
    for time, step in sorted(steps, key=lambda each: each[0]):
        world.run(time - (world.kernel.now_ns - EPOCH_NS) / SECOND)
        step()
    world.run(100)

    downtime = Downtime() if fault == "partition" else Downtime(begin, end, fault == "crash")
    stop = max(stop, end)
    runs, work_end = all_runs(programs, policy, GRACE, stop + 1, downtime)
    expected = terminated(runs, min(work_end, stop - 1e-9), GRACE)
    actual = reported_runs(world.reports())
    assert actual.keys() == expected.keys()
    for name, each in expected.items():
        seen = [as_seen_around(run, begin, end) for run in actual[name]]
        assert seen == [pytest.approx(as_seen_around(run, begin, end), abs=0.01) for run in each], name
    for _, status in world.reports():
        check_summary(programs, status)
    assert not world.has()


@for_seeds(8)
def test_a_slow_start_pauses_while_the_kubelet_is_down(seed):
    """In the model a start takes no time, so a fault never falls into one."""
    draw = drawing(seed)
    programs = list(draw_programs(draw))
    begin, has_crashed = draw([OneOf(1.5, 4.5, 7.5, 10.5, 13.5), FLAG])
    world = new_world(SLOW)
    world.place(pod_of(programs, restartPolicy="Always"))
    agent = world.kubelets.node("node-0")
    world.run(begin)
    agent.stop_kubelet(has_crashed)  # the node stays connected, so that each start would be reported
    world.run(40)
    agent.resume_kubelet()
    world.run(300)
    runs = reported_runs(world.reports())
    assert not [run for each in runs.values() for run in each if begin < run.start < begin + 40]
    expected, _ = all_runs(programs, "Always", GRACE, 300, Downtime())
    assert {name for name in runs if runs[name]} == {program.name for program in expected}


@for_seeds(15)
def test_each_container_makes_progress_after_a_reboot(seed):
    """The model has no exact times for a reboot. But no run takes longer than in the model, and no container waits without a cause."""
    draw = drawing(seed)
    programs = list(draw_programs(draw))
    policy = draw(OneOf("Always", "OnFailure"))
    begin, end = draw_outage(draw, programs, policy)
    world = new_world()
    world.place(pod_of(programs, restartPolicy=policy, terminationGracePeriodSeconds=GRACE))
    world.run(begin)
    world.kubelets.fail("node-0")
    world.run(end - begin)
    world.kubelets.restore("node-0")
    world.run(400)
    now = end + 400
    for _, status in world.reports():
        if status["phase"] != "Pending":  # a Pod is pending again while its init containers run again
            check_summary(programs, status)

    runs = reported_runs(world.reports())
    is_over = world.status()["phase"] in ("Succeeded", "Failed")
    for program in programs:
        new_runs = [run for run in runs[program.name] if run.start >= end]
        for run in new_runs:
            ready, killed = probe_times(program, run.start, Downtime())
            assert min(run.end, now) < min(run.start + program.run_for, killed) + 0.01, f"{program.name} runs too long"
            assert run.ready == pytest.approx(ready, abs=0.01) or ready > min(run.end, now) - 0.01 or is_over, f"{program.name} is late"
        if is_over:
            continue
        assert new_runs or (program.role == "main" and runs[program.name]), f"{program.name} has not started"
        last = runs[program.name][-1]
        is_due = last.end < now - 301 and (program.role == "sidecar" or is_restarted(program, policy, last.code))
        assert not is_due, f"{program.name} is not restarted"
        if program.role == "init" and (last.code or last.end == inf):
            break


CAPACITY = {"cpu": 4, "memory": 4 << 30, "example.com/device": 2}
DEMAND = {"cpu": OneOf(1, 1, 2), "memory": OneOf(1 << 29, 1 << 30, 2 << 30), "example.com/device": OneOf(0, 0, 1, 2)}
HOST_PORT = {
    "containerPort": 80,
    "hostPort": 80,
    "protocol": OneOf("TCP", "TCP", "UDP"),
    "hostIP": OneOf("0.0.0.0", "10.0.0.1", "10.0.0.2"),
}


def as_quantities(amounts):
    return {name: str(amount) for name, amount in amounts.items()}


def fits(demands):
    return len(demands) <= 3 and all(sum(each[name] for each in demands) <= amount for name, amount in CAPACITY.items())


def conflict(port, other):
    addresses = {port["hostIP"], other["hostIP"]}
    return port["protocol"] == other["protocol"] and (len(addresses) == 1 or "0.0.0.0" in addresses)


class FullNode:
    """Pods come and go on one node, without a scheduler. Each change is a method."""

    def __init__(self, draw):
        self.draw = draw
        self.world = new_world(node={"spec": {"podCIDR": "10.9.0.0/29"}, "status": {"capacity": as_quantities(CAPACITY | {"pods": 3})}})
        self.demands, self.ports = {}, {}  # of the Pods that run
        self.resized = None  # the name and the new demand of a Pod that waits for room

    def create(self, name):
        self.delete(name)
        self.check()
        demand, ports = self.draw([DEMAND, [maybe(HOST_PORT)]])
        self.world.place(pod(name, containers=[container(resources={"limits": as_quantities(demand)}, ports=ports)]))
        has_conflict = any(conflict(port, other) for port in ports for each in self.demands for other in self.ports[each])
        if fits([demand, *self.demands.values()]) and not has_conflict:
            self.demands[name], self.ports[name] = demand, ports

    def delete(self, name):
        if self.world.has(name):
            self.world.delete(name, gracePeriodSeconds=self.draw(OneOf(0, 30)))
        self.demands.pop(name, None)

    def expire(self, name):
        if self.demands.pop(name, None):
            self.world.send(patch("pods", "default", name, {"spec": {"activeDeadlineSeconds": 1}}))

    def resize(self, name):
        name = self.resized[0] if self.resized else name  # one at a time, since the model has no order of resizes
        if name in self.demands:
            cpu = self.draw({"cpu": OneOf(1, 2, 3, 4)})
            resources = dict.fromkeys(("requests", "limits"), as_quantities(cpu))
            body = {"spec": {"containers": [{"name": "app", "resources": resources}]}}
            self.world.send(patch("pods", "default", name, body, "strategic", "resize"))
            self.resized = name, self.demands[name] | cpu

    def change_image(self, name):
        if name in self.demands:
            body = {"spec": {"containers": [{"name": "app", "image": f"registry.example/app:{self.world.write_count}"}]}}
            self.world.send(patch("pods", "default", name, body, "strategic"))

    def delete_during_outage(self, name):
        kubelets = self.world.kubelets
        begin, end = self.draw(OneOf((kubelets.fail, kubelets.restore), (kubelets.disconnect, kubelets.reconnect)))
        begin("node-0")
        self.delete(name)
        self.world.run(20)
        end("node-0")

    def check(self):
        self.world.run(30)
        if self.resized:
            name, demand = self.resized
            if name not in self.demands:
                self.resized = None
            elif fits((self.demands | {name: demand}).values()):
                self.demands[name], self.resized = demand, None
        for obj in self.world.server.peek_all("pods"):
            name = meta.name_of(obj)
            assert not meta.is_terminating(obj)
            assert obj["status"]["phase"] == ("Running" if name in self.demands else "Failed")
            if name in self.demands:
                [status] = obj["status"]["containerStatuses"]
                assert status["ready"] and status["image"] == obj["spec"]["containers"][0]["image"]
                assert status["resources"]["requests"]["cpu"] == str(self.demands[name]["cpu"])
                assert is_true(obj, "PodResizePending") == bool(self.resized and self.resized[0] == name)


@for_seeds(25)
def test_a_node_runs_exactly_the_pods_that_fit(seed):
    draw = drawing(seed)
    node = FullNode(draw)
    changes = OneOf(*[node.create] * 5, *[node.resize] * 2, node.delete, node.expire, node.change_image, node.delete_during_outage)
    for change, name in draw([(changes, OneOf(*"abcd"))] * 25):
        change(name)
        node.check()


@for_seeds(25)
def test_pressure_evicts_the_first_pods_of_the_ranking(seed):
    """Pods above their request go first, then those of lower priority, then those with the larger excess, until the rest fit."""
    draw = drawing(seed)
    resource, signal, condition = draw(OneOf(("memory", "memory", "MemoryPressure"), ("ephemeral-storage", "nodefs", "DiskPressure")))
    threshold = {f"{signal}.available": "550Mi"}
    is_soft = draw(FLAG)
    soft = {"eviction_soft": threshold, "eviction_soft_grace": dict.fromkeys(threshold, "60s")} if is_soft else {}
    world = new_world(node={"status": {"capacity": {"pods": "9", resource: "2000Mi"}}}, eviction_hard={} if is_soft else threshold, **soft)
    world.create(manifest("scheduling.k8s.io/v1", "PriorityClass", None, "high", value=1), "priorityclasses.scheduling.k8s.io")
    ranks, usages = {}, {}
    for number, name in enumerate("abcd"):
        request, usage, spec = draw([OneOf(100, 350), OneOf(300, 400, 400, 450), {"priorityClassName": maybe("high")}])
        usage = usages[name] = usage + number
        ranks[name] = (usage <= request, bool(spec), request - usage)
        containers = [container(resources={"requests": {resource: f"{request}Mi"}})]
        world.place(pod(name, annotations={f"kubesim.dev/usage-{resource}": f"{usage}Mi"}, containers=containers, **spec))
    kept = sorted(ranks, key=ranks.get)
    while sum(map(usages.get, kept)) > 2000 - 550:
        del kept[0]

    def state_after(seconds):
        world.run(seconds)
        return {name for name in ranks if world.status(name)["phase"] == "Running"}, is_true(world.get("node-0", "nodes"), condition)

    has_pressure = len(kept) < len(ranks)
    assert state_after(50) == (set(ranks if is_soft else kept), has_pressure)
    assert state_after(200) == (set(kept), has_pressure)  # the condition stays for five minutes
    assert state_after(200) == (set(kept), False)


@for_seeds(15)
def test_a_pod_starts_once_it_has_what_it_requires(seed):
    """A ConfigMap or a Secret is first absent, then lacks the key, and then has it. A readiness gate opens and closes."""
    draw = drawing(seed)
    kind, field, use, is_optional = *draw(OneOf(("ConfigMap", "configMap"), ("Secret", "secret"))), draw(OneOf(0, 1, 2)), draw(FLAG)
    resource, reference = f"{kind.lower()}s", {"name": "a", "optional": is_optional}
    volume = {"name": "v", "projected": {"sources": [{field: reference | {"items": [{"key": "k", "path": "k"}]}}]}}
    spec, needs_key = [
        ({"containers": [container(envFrom=[{f"{field}Ref": reference}])]}, False),
        ({"containers": [container(env=[{"name": "K", "valueFrom": {f"{field}KeyRef": reference | {"key": "k"}}}])]}, True),
        ({"containers": [container(volumeMounts=[{"name": "v", "mountPath": "/v"}])], "volumes": [volume]}, True),
    ][use]
    world = new_world()

    def runs():
        world.run(150)
        return world.status()["phase"] == "Running"

    world.place(pod(readinessGates=[{"conditionType": "example.com/gate"}], **spec))
    assert runs() == is_optional
    world.create(manifest("v1", kind, None, metadata={"namespace": "default"}), resource)
    assert runs() == (is_optional or not needs_key)
    world.send(patch(resource, "default", "a", {"data": {"k": "AAAA"}}))
    assert runs() and world.conditions()["Ready"] == "False"
    for status in ("True", "False"):
        body = {"status": {"conditions": [{"type": "example.com/gate", "status": status}]}}
        world.send(patch("pods", "default", "web", body, "strategic", "status"))
        assert runs() and world.conditions()["Ready"] == status


@for_seeds(15)
def test_a_pod_fails_once_it_exceeds_a_limit(seed):
    draw = drawing(seed)
    resource, peak = draw([OneOf("memory", "ephemeral-storage", "volume"), OneOf(90, 200)])
    usage = f"0s=0,100s={peak}Mi"
    spec = {"containers": [container(resources={"limits": {resource: "100Mi"}})]}
    if resource == "volume":
        usage, spec = f"cache {usage}", {"volumes": [{"name": "cache", "emptyDir": {"sizeLimit": "100Mi"}}]}
    world = new_world()
    world.place(pod(annotations={f"kubesim.dev/usage-{resource}": usage, "kubesim.dev/run-for": "never"}, restartPolicy="Never", **spec))
    world.run(45)
    assert world.status()["phase"] == "Running"
    world.run(20 if peak > 100 else 200)
    assert world.status()["phase"] == ("Failed" if peak > 100 else "Running")


DISK_USER = {"limit": maybe(100, 300), "usage": OneOf(0, 90, 160)}  # in Mi


@for_seeds(30)
def test_a_pod_fails_once_its_containers_together_exceed_its_disk_limit(seed):
    """That limit is the sum over containers and sidecars, or that of an init container if it is larger. Each container has its own too."""
    init, sidecar, main = drawing(seed)([{"limit": rarely(200, 500)}, DISK_USER, DISK_USER])

    def with_limit(name, user, **fields):
        return container(name, resources={"limits": {"ephemeral-storage": f"{user['limit']}Mi"} if "limit" in user else {}}, **fields)

    usage = {f"kubesim.dev/usage-ephemeral-storage.{name}": f"{user['usage']}Mi" for name, user in (("sidecar", sidecar), ("main", main))}
    first = [with_limit("init", init), with_limit("sidecar", sidecar, restartPolicy="Always")]
    world = new_world()
    world.place(pod(annotations=usage, initContainers=first, containers=[with_limit("main", main)]))
    world.run(30)
    pod_limit = max(init.get("limit", 0), sidecar.get("limit", 0) + main.get("limit", 0)) or inf
    is_evicted = sidecar["usage"] + main["usage"] > pod_limit or main["usage"] > main.get("limit", inf)
    assert world.status()["phase"] == ("Failed" if is_evicted else "Running")
