"""Faults of the machines of a highly available control plane."""

from collections.abc import Iterator
from functools import partial
from typing import Any

from kubesim.api.checker import satisfying
from kubesim.faults.contract import End, Kind, Parameter, Parameters, Target, for_each, host, shaped, span, text
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.rng import Stream


def _switch(begin: str, end: str, target: Target, parameters: Parameters, stream: Stream) -> End:
    machine, process = target.host(parameters["host"]), [parameters["process"]] if parameters.get("process") else []
    getattr(machine, begin)(*process)
    return partial(getattr(machine, end), *process)


def _slow(target: Target, parameters: Parameters, stream: Stream) -> End:
    machine = target.host(parameters["host"])
    others = [other for other in target.hosts() if other != machine.name and parameters["to"] in (None, other)]
    for other in others:
        machine.slow_link(other, Nanoseconds(parameters["latency"]))
    return for_each(machine.mend, others)


def _cut(target: Target, parameters: Parameters, stream: Stream) -> End:
    machine = target.host(parameters["host"])
    machine.cut(parameters["to"], one_way=parameters["oneWay"])
    return partial(machine.mend, parameters["to"])


def _partition(target: Target, parameters: Parameters, stream: Stream) -> End:
    target.partition_hosts(*parameters["groups"])
    return target.partition_hosts


def _lose_quorum(target: Target, parameters: Parameters, stream: Stream) -> End:
    members = [name for name in target.hosts() if "etcd" in target.host(name).processes] or [""]
    stream.shuffle(members)
    return for_each(lambda end: end(), [target.crash("etcd", name) for name in members[len(members) // 2 :]])


def _groups(value: Any, target: Target) -> list[list[str]]:
    if not isinstance(value, list) or not value or not all(isinstance(group, list) for group in value):
        raise ValueError("expected a list of lists of hosts")
    return [[host(name, target) for name in group] for group in value]


def _check_process(target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    known = target.host(parameters["host"]).processes
    if parameters["process"] not in (None, *known):
        yield "process", f"{parameters['host']} runs no {parameters['process']!r}; expected one of {', '.join(known)}"


HOST, PROCESS = Parameter("host", host, required=True), Parameter("process", text)
LATENCY, TO = Parameter("latency", span, required=True), Parameter("to", host, required=True)
GROUPS = Parameter("groups", _groups, required=True)
ONE_WAY = Parameter("oneWay", shaped(satisfying(lambda value: isinstance(value, bool), "true or false")), False)
OfProcess = partial(Kind, parameters=(HOST, PROCESS), check=_check_process)
FAULTS = (
    OfProcess("fail-host", "a host loses power and boots at the end", partial(_switch, "kill", "restart")),
    OfProcess("pause-host", "all processes of a host freeze", partial(_switch, "pause", "resume")),
    Kind("isolate-host", "a host is cut off from all others", partial(_switch, "isolate", "rejoin"), (HOST,)),
    Kind("slow-host", "messages from and to a host take longer", _slow, (HOST, LATENCY, Parameter("to", host))),
    Kind("cut-link", "no message passes between two hosts", _cut, (HOST, TO, ONE_WAY)),
    Kind("partition-hosts", "messages pass only within groups of hosts", _partition, (GROUPS,)),
    Kind("lose-quorum", "etcd members crash until no majority is left", _lose_quorum),
)
