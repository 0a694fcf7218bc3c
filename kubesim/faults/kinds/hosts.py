"""Faults of the machines of a highly available control plane."""

from functools import partial
from typing import Any

from kubesim.faults.contract import End, Kind, Parameter, Parameters, Target, for_each, host, span
from kubesim.kernel.rng import Stream


def _switch(begin: str, end: str, target: Target, parameters: Parameters, stream: Stream) -> End:
    machine = target.host(parameters["host"])
    getattr(machine, begin)()
    return partial(getattr(machine, end))


def _slow(target: Target, parameters: Parameters, stream: Stream) -> End:
    machine = target.host(parameters["host"])
    machine.slow(parameters["latency"])
    return for_each(machine.mend, [other for other in target.hosts() if other != machine.name])


def _cut(target: Target, parameters: Parameters, stream: Stream) -> End:
    machine = target.host(parameters["host"])
    machine.cut(parameters["to"], one_way=parameters["oneWay"])
    return partial(machine.mend, parameters["to"])


def _lose_quorum(target: Target, parameters: Parameters, stream: Stream) -> End:
    members = [name for name in target.hosts() if "etcd" in target.host(name).processes] or [""]
    stream.shuffle(members)
    return for_each(lambda end: end(), [target.crash("etcd", name) for name in members[len(members) // 2 :]])


def _flag(value: Any, target: Target) -> bool:
    if not isinstance(value, bool):
        raise ValueError("expected true or false")
    return value


HOST, TO = Parameter("host", host, required=True), Parameter("to", host, required=True)
FAULTS = (
    Kind("fail-host", "a host loses power and boots at the end", partial(_switch, "kill", "restart"), (HOST,)),
    Kind("pause-host", "all processes of a host freeze", partial(_switch, "pause", "resume"), (HOST,)),
    Kind("isolate-host", "a host is cut off from all others", partial(_switch, "isolate", "rejoin"), (HOST,)),
    Kind("slow-host", "messages from and to a host take longer", _slow, (HOST, Parameter("latency", span, required=True))),
    Kind("cut-link", "no message passes between two hosts", _cut, (HOST, TO, Parameter("oneWay", _flag, False))),
    Kind("lose-quorum", "etcd members crash until no majority is left", _lose_quorum),
)
