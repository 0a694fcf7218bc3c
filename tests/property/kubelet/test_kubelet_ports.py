"""Probes and ``connect`` agree with a plain model that runs every probe, for drawn ports, settings and edits.

The settings come from annotations or from Behaviors. A failed probe's Event has upstream's words.
"""

from dataclasses import dataclass
from math import inf
from random import Random

import pytest
from hypothesis import example

from kubesim import Cluster
from kubesim.kubelet.models.contract import Image
from kubesim.kubelet.models.default import DefaultModel, Latencies
from tests.kubelet.world import container, pod
from tests.property.seeded import for_seeds

INSTANT = Latencies(*[(1_000, 1_000)] * 7)
KINDS = ("startup", "readiness", "liveness")
PORTS = {"a": (80, 81), "b": (90, 91)}  # that each container may have; a probe may aim at any
EDIT_SECONDS = (20, 40)
END_SECOND = 60


@dataclass
class Program:
    """A container. It is never restarted, and starts at second 0."""

    name: str
    declared: tuple
    probes: dict  # by kind: (handler, port, path, period, failure threshold)
    run_for: float
    listens: tuple = ()  # (port, "" or a path or "grpc")
    after: float = 0
    is_running: bool = True
    is_started: bool = False
    is_ready: bool = False


def draw_program(rng, name):
    probes = {}
    for kind in KINDS:
        if rng.random() < (0.8 if kind == "readiness" else 0.3):
            port = rng.choice([*PORTS[name] * 3, 80, 90])
            handler = rng.choice(["httpGet", "httpGet", "tcpSocket", "grpc"])
            probes[kind] = (handler, port, rng.choice(["/up", "/up?full=1", "/"]), rng.choice([2, 3, 7]), rng.choice([1, 3, 12]))
    return Program(name, rng.choice([(), PORTS[name][:1]]), probes, rng.choice([inf, inf, 30.3]))


def draw_settings(rng, program):
    entries = [(port, kind) for port in PORTS[program.name] for kind in ("", "", "/up", "/", "grpc")]
    program.listens = tuple(rng.sample(entries, rng.choice([0, 1, 2, 3])))
    program.after = rng.choice([0, 0, 5.3, 26.3, 50.3])


def container_of(rng, program):
    spec = container(program.name, ports=[{"containerPort": port, "name": f"p{port}"} for port in program.declared])
    for kind, (handler, port, path, period, threshold) in program.probes.items():
        is_named = port in program.declared and handler != "grpc" and rng.random() < 0.5
        action = {"port": f"p{port}" if is_named else port} | ({"path": path} if handler == "httpGet" else {})
        spec[f"{kind}Probe"] = {handler: action, "periodSeconds": period, "failureThreshold": threshold}
    return spec


def manifests(programs, containers, uses_behaviors):
    annotations = {f"kubesim.dev/run-for.{each.name}": "never" if each.run_for == inf else str(each.run_for) for each in programs}
    for each in programs:
        listens = ", ".join(f"grpc:{port}" if kind == "grpc" else f"{port}{kind}" for port, kind in each.listens)
        settings = {name: text for name, text in (("listens", listens), ("listens-after", each.after and str(each.after))) if text}
        if uses_behaviors:
            spec = {"containers": [each.name]} | {name.replace("-a", "A"): text for name, text in settings.items()}
            yield {"apiVersion": "kubesim.dev/v1alpha1", "kind": "Behavior", "metadata": {"name": each.name}, "spec": spec}
        else:
            annotations |= {f"kubesim.dev/{name}.{each.name}": text for name, text in settings.items()}
    yield pod(annotations=annotations, containers=containers, restartPolicy="Never", nodeName="node-1")


def open_port(programs, port, time, fallback):
    """Return what a port serves, or None if it refuses. ``fallback`` has the ports of no container, unless it lists its own."""
    owners = [each for each in programs if port in ([entry[0] for entry in each.listens] or each.declared)]
    for owner in owners or [each for each in fallback if not each.listens]:
        if owner.is_running and time >= owner.after:
            return [kind for listed, kind in owner.listens if listed == port] or [""]
    return None


def probe_error(programs, program, probe, time):
    handler, port, path, _, _ = probe
    served = open_port(programs, port, time, [program]) if program.listens or program.after else [""]
    if served is not None and ("" in served or {"tcpSocket": served[0], "grpc": "grpc"}.get(handler, path.partition("?")[0]) in served):
        return None
    if handler == "grpc":
        return f'timeout: failed to connect service "IP:{port}" within 1s: context deadline exceeded'
    request = f'Get "http://IP:{port}{path}": ' if handler == "httpGet" else ""
    if served is None:
        return f"{request}dial tcp IP:{port}: connect: connection refused"
    if set(served) == {"grpc"}:
        return f"{request}net/http: HTTP/1.x transport connection broken: malformed HTTP response"
    return "HTTP probe failed with statuscode: 404"


class Prober:
    """Runs each probe in every period."""

    def __init__(self, programs):
        self.programs = programs
        self.messages = set()
        self.failure_counts = {}
        self.started_at = {}

    def tick(self, time):
        killed = [each for each in self.programs if each.is_running and not self.survives(each, time)]
        for each in self.programs:
            if each in killed or time + 0.5 > each.run_for:
                each.is_running = each.is_ready = False

    def survives(self, program, time):
        if not program.is_started:
            result = self.result(program, "startup", time)
            if not result:
                return result is None
            program.is_started = True
            self.started_at[program.name] = time
        age = time - self.started_at[program.name]
        is_ready = self.result(program, "readiness", time, age)
        program.is_ready = program.is_ready if is_ready is None else is_ready
        return self.result(program, "liveness", time, age) is not False

    def result(self, program, kind, time, age=None):
        """Return None unless a result reaches its threshold now."""
        probe = program.probes.get(kind)
        if probe is None:
            return True
        if (time if age is None else age) % probe[3]:
            return None
        error = probe_error(self.programs, program, probe, time)
        count = self.failure_counts[program.name, kind] = self.failure_counts.get((program.name, kind), 0) + 1 if error else 0
        if error:
            self.messages.add(f"{kind.title()} probe failed: {error}")
        return True if not error else False if count >= probe[4] else None


def check(cluster, programs, time):
    status = cluster.get("Pod", "web")["status"]
    actual = [("running" in each["state"], each["ready"]) for each in status["containerStatuses"]]
    assert actual == [(each.is_running, each.is_ready) for each in programs], (time, programs)
    for port in (80, 81, 90, 91) if time % 5 == 0 else ():
        served = open_port(programs, port, time + 0.5, [] if programs[0].declared else programs[:1])
        assert bool(cluster.connect(None, f"tcp://{status['podIP']}:{port}")) == (served is not None), (time, port, programs)


@pytest.mark.slow
@for_seeds(30)
@example(seed=1115)  # a probe reaches another container, which exits
@example(seed=1013)  # an edit comes while a probe waits for its port to open
def test_probes_and_connections_follow_the_settings(seed):
    rng = Random(seed)
    programs = [draw_program(rng, name) for name in rng.choice(["a", "ab", "ab"])]
    containers = [container_of(rng, each) for each in programs]
    uses_behaviors = rng.random() < 0.5
    cluster = Cluster(nodes=1, model=DefaultModel(latencies=INSTANT, images={"*": Image(0)}))
    for each in programs:
        draw_settings(rng, each)
    cluster.apply(list(manifests(programs, containers, uses_behaviors)))
    cluster.run_for("0.5s")
    prober = Prober(programs)
    for time in range(END_SECOND):  # the cluster is half a second ahead
        prober.tick(time)
        if not any(each.is_running for each in programs):
            break
        check(cluster, programs, time)
        if time in EDIT_SECONDS:
            draw_settings(rng, rng.choice(programs))
            cluster.apply(list(manifests(programs, containers, uses_behaviors)))
        if time + 1 < END_SECOND:
            cluster.run_for("1s")
    address = cluster.get("Pod", "web")["status"]["podIP"]
    messages = {each["message"].replace(address, "IP") for each in cluster.events(reason="Unhealthy")}
    assert messages <= prober.messages and bool(messages) == bool(prober.messages), programs
