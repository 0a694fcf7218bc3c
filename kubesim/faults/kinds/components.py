"""Faults of the control plane and of kubelets as processes."""

from collections.abc import Iterator
from functools import partial

from kubesim.faults.contract import End, Kind, Parameter, Parameters, Target, component, controller, host, node, number, on_nodes, span
from kubesim.kernel.rng import Stream


def _stop(how: str, target: Target, parameters: Parameters, stream: Stream) -> End:
    """Crash or pause a process. A kubelet is disconnected in either case, and its containers run on."""
    if parameters["component"] == "kubelet":
        target.kubelets.disconnect(parameters["node"])
        return on_nodes(target, target.kubelets.reconnect, [parameters["node"]])
    stop = target.crash if how == "crash" else target.pause
    return stop(parameters["component"], parameters["host"] or "")


def _stale_restart(target: Target, parameters: Parameters, stream: Stream) -> None:
    target.api.restart(parameters["component"], 0, parameters["lag"])


def _check_place(target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    if parameters["component"] == "kubelet" and parameters["node"] is None:
        yield "node", "missing: expected the name of the kubelet's node"


def _slow_etcd(target: Target, parameters: Parameters, stream: Stream) -> End:
    """Every sync of the member's disk takes this long."""
    return target.slow_disk(parameters["host"], parameters["latency"])


PLACE = (Parameter("component", component, required=True), Parameter("host", host), Parameter("node", node))
FAULTS = (
    Kind("crash", "a component dies and is started again at the end", partial(_stop, "crash"), PLACE, check=_check_place),
    Kind("pause", "a component stops where it is and goes on at the end", partial(_stop, "pause"), PLACE, check=_check_place),
    Kind(
        "stale-restart",
        "the controller restarts and lists from an apiserver that lags",
        _stale_restart,
        (Parameter("component", controller, required=True), Parameter("lag", number(1, 2**62), required=True)),
    ),
    Kind(
        "slow-etcd-disk",
        "the disk of an etcd member is slow",
        _slow_etcd,
        (Parameter("host", host, required=True), Parameter("latency", span, required=True)),
    ),
)
