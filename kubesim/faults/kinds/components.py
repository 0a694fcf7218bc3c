"""Faults of processes: the control plane's components, kubelets and the user's controllers."""

from collections.abc import Iterator
from functools import partial

from kubesim.api.problems import Problem
from kubesim.faults.contract import CONTROL_PLANE, End, Kind, Parameter, Parameters, Target, component, controller, host, node, number, span
from kubesim.faults.holds import end_all
from kubesim.faults.node_sets import present
from kubesim.kernel.rng import Stream


def _stop(kind: str, target: Target, parameters: Parameters, stream: Stream) -> End | None:
    """Crash or pause a process. A kubelet is disconnected in either case, and its containers keep running."""
    name = parameters["component"]
    if name == "kubelet":
        return end_all(map(target.nodes.disconnect, present(kind, target, [parameters["node"]])))
    if _is_removed(kind, target, name):
        return None
    stop = target.crash if kind == "crash" else target.pause
    return stop(name, parameters["host"] or "")


def _stale_restart(target: Target, parameters: Parameters, stream: Stream) -> None:
    if not _is_removed("stale-restart", target, parameters["component"]):
        target.api.restart(parameters["component"], 0, parameters["lag"])


def _is_removed(kind: str, target: Target, name: str) -> bool:
    if name in target.components():
        return False
    target.warn(Problem(kind, f"had no effect on {name}, which had been removed when it began"))
    return True


def _check_place(target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    name = parameters["component"]
    if name == "kubelet" and parameters["node"] is None:
        yield "node", "missing: expected the name of the kubelet's node"
    if name in CONTROL_PLANE:
        yield from _check_host(name, target, parameters)


def _check_host(process: str, target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    name = parameters["host"]
    if name is not None and process not in target.host(name).processes:
        yield "host", f'"{name}": there is no {process} on it'


def _slow_etcd(target: Target, parameters: Parameters, stream: Stream) -> End:
    return target.slow_disk(parameters["host"], parameters["latency"])


PLACE = (Parameter("component", component, required=True), Parameter("host", host), Parameter("node", node))
STALE = (Parameter("component", controller, required=True), Parameter("lag", number(1, 2**62), required=True))
DISK = (Parameter("host", host, required=True), Parameter("latency", span, required=True))
FAULTS = (
    Kind("crash", "a component dies and restarts at the end", partial(_stop, "crash"), PLACE, check=_check_place),
    Kind("pause", "a component freezes and resumes at the end", partial(_stop, "pause"), PLACE, check=_check_place),
    Kind("stale-restart", "the controller restarts and lists from an apiserver that lags", _stale_restart, STALE),
    Kind("slow-etcd-disk", "each fsync of an etcd member takes longer", _slow_etcd, DISK, check=partial(_check_host, "etcd")),
)
