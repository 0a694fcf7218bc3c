"""Faults of the cloud that a node autoscaler buys from: stock-outs and spot interruptions."""

from collections.abc import Iterator

from kubesim.api.checker import choices
from kubesim.api.problems import Problem
from kubesim.faults.contract import End, Kind, Parameter, Parameters, Target, number, percent, span, text
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import MINUTE

PLACE = ("pool", "zone", "capacityType")


def _nothing() -> None:
    """The undo of a fault that only has to be logged as active."""


def _stock_out(target: Target, parameters: Parameters, stream: Stream) -> End:
    provider = target.provider()
    return _nothing if provider is None else provider.sell_out(*(parameters[name] for name in PLACE))


def _interrupt(target: Target, parameters: Parameters, stream: Stream) -> End:
    provider = target.provider()
    if provider is None:
        return _nothing
    names = [name for name in provider.spot_nodes(parameters["pool"], parameters["zone"]) if parameters["node"] in ("", name)]
    if not names:
        target.warn(Problem("spot-interruption", "had no effect, because no such spot node was running"))
    stream.shuffle(names)
    count = parameters["count"] or 1 if parameters["share"] is None else -(-len(names) * parameters["share"] // 100)
    for name in names[:count]:
        provider.interrupt(name, parameters["notice"])
    return _nothing


def _check(target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    provider = target.provider()
    if provider is None:
        target.warn(Problem("faults", "stock-out and spot-interruption have no effect without an autoscaler"))
        return
    places = list(provider.places())
    for index, name in enumerate(PLACE):
        known = list(dict.fromkeys(place[index] for place in places))
        if (value := parameters.get(name)) and value not in known:
            yield name, f"the cloud offers no such nodes; expected {choices(value, known)}"
            return
        places = [place for place in places if not value or place[index] == value]
    if sum(bool(parameters.get(name)) for name in ("node", "count", "share")) > 1:
        yield "count", "expected only one of node, count and share"


POOL, ZONE = Parameter("pool", text, ""), Parameter("zone", text, "")
FAULTS = (
    Kind("stock-out", "the cloud has no more nodes of a kind", _stock_out, (POOL, ZONE, Parameter("capacityType", text, "")), check=_check),
    Kind(
        "spot-interruption",
        "the cloud takes spot nodes away",
        _interrupt,
        (
            Parameter("node", text, ""),
            Parameter("count", number(1, 2**31), 0),
            Parameter("share", percent),
            POOL,
            ZONE,
            Parameter("notice", span, 2 * MINUTE),
        ),
        check=_check,
    ),
)
