"""The API faults of ``kubesim.faults.api`` as kinds, so that they take a time and a duration and can stand in a scenario."""

from functools import partial
from typing import Any

from kubesim.faults.api import FIELDS, TABLE, read_fault
from kubesim.faults.contract import CONTROL_PLANE, End, Kind, Parameter, Parameters, Target, span
from kubesim.kernel.rng import Stream


def _read(kind: str, field: str, value: Any, target: Target) -> Any:
    if field == "delay":
        return span(value, target)
    fault = read_fault({"kind": kind, field: value})
    if any(not resource.islower() for resource in fault.resources):
        raise ValueError('expected the plural name of a resource, such as "configmaps" or "jobs.batch"')
    if {*fault.users} & {*CONTROL_PLANE, "kubelet"}:
        raise ValueError("API faults apply to your controllers and to HTTP clients; use crash or pause for a built-in component")
    return value


def _begin(kind: str, target: Target, parameters: Parameters, stream: Stream) -> End:
    given = {field: value for field, value in parameters.items() if value is not None}
    [fault] = target.api.add([read_fault({"kind": kind, "seed": stream.u64(), **given})])
    return partial(target.api.remove, fault.id)


def _parameters(kind: str) -> tuple[Parameter, ...]:
    return tuple(Parameter(field, partial(_read, kind, field)) for field in FIELDS if field not in ("kind", "seed"))


FAULTS = tuple(Kind(kind, summary, partial(_begin, kind), _parameters(kind)) for kind, _, summary in TABLE)
