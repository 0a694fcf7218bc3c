"""Faults that crash, pause or slow down a process: a control plane component, a kubelet or one of the user's controllers.

``FAULTS`` lists each kind of fault with its name, summary, start function and parameters. A start function gets the cluster (``target``),
the parameters and a random number stream. It returns a function that ends the fault, or None. A ``_check_*`` function yields (parameter
name, message) for each invalid parameter.
"""

from collections.abc import Iterator
from functools import partial

from kubesim.api.problems import Problem
from kubesim.faults.contract import (
    Kind,
    Parameter,
    Parameters,
    Target,
    Undo,
    component,
    controller,
    host,
    node,
    number,
)
from kubesim.faults.effects import CONTROL_PLANE, combine_undos
from kubesim.faults.kinds.hosts import HOST, LATENCY
from kubesim.faults.node_sets import existing_agents
from kubesim.kernel.rng import Stream


def _crash_or_pause(kind: str, target: Target, parameters: Parameters, stream: Stream) -> Undo | None:
    name = parameters["component"]
    if name == "kubelet":
        agents = existing_agents(kind, target, [parameters["node"]])
        return combine_undos(target.nodes.stop_kubelet(agent, has_crashed=kind == "crash") for agent in agents)
    if _warn_if_removed(kind, target, name):
        return None
    stop = target.crash if kind == "crash" else target.pause
    return stop(name, parameters["host"] or "")


def _stale_restart(target: Target, parameters: Parameters, stream: Stream) -> None:
    """Restart a controller, which then reads from an apiserver that is ``lag`` revisions behind."""
    if not _warn_if_removed("stale-restart", target, parameters["component"]):
        downtime_ns = 0
        target.api.restart(parameters["component"], downtime_ns, parameters["lag"])


def _warn_if_removed(kind: str, target: Target, name: str) -> bool:
    """Return True, after a warning, if the component no longer exists."""
    if name in target.components():
        return False
    target.warn(Problem(kind, f"had no effect on {name}, which had been removed when it began"))
    return True


def _check_component(target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    name = parameters["component"]
    if name == "kubelet" and parameters["node"] is None:
        yield "node", "missing: expected the name of the kubelet's node"
    if name in CONTROL_PLANE:
        yield from _check_host(name, target, parameters)


def _check_host(process: str, target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    name = parameters["host"]
    if name is not None and process not in target.host(name).processes:
        yield "host", f'"{name}": there is no {process} on it'


def _slow_etcd(target: Target, parameters: Parameters, stream: Stream) -> Undo:
    return target.slow_disk(parameters["host"], parameters["latency"])


COMPONENT_PARAMETERS = (Parameter("component", component, required=True), Parameter("host", host), Parameter("node", node))
STALE_PARAMETERS = (Parameter("component", controller, required=True), Parameter("lag", number(1, 2**62), required=True))
ComponentKind = partial(Kind, parameters=COMPONENT_PARAMETERS, check=_check_component)
FAULTS = (
    ComponentKind("crash", "a component dies and restarts at the end", partial(_crash_or_pause, "crash")),
    ComponentKind("pause", "a component freezes and resumes at the end", partial(_crash_or_pause, "pause")),
    Kind("stale-restart", "the controller restarts and lists from an apiserver that lags", _stale_restart, STALE_PARAMETERS),
    Kind("slow-etcd-disk", "each fsync of an etcd member takes longer", _slow_etcd, (HOST, LATENCY), check=partial(_check_host, "etcd")),
)
