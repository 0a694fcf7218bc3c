"""Fit dumped objects to the v1.36 schema: check types, drop nulls and unknown fields.

A server has already decoded these objects, so far less is to do than for a manifest (``api.schema``). The objects are interned first,
and a part that many of them share is checked once.
"""

from functools import cache
from typing import Any

from kubesim.api import quantity, schema
from kubesim.api.documents import tokens
from kubesim.api.kinds.contract import Kind
from kubesim.api.memo import make_room
from kubesim.api.schema import Field
from kubesim.types import Object

PARTS_MAX = 1 << 16
NULLABLE = frozenset(("lastProbeTime", "lastTransitionTime", "eventTime", "firstTimestamp", "lastTimestamp"))  # as servers write them
# Name suffixes of the schema types whose required fields a simulation reads. Other types may lack required fields.
SIMULATED = (
    "DeploymentSpec", "SetSpec", "JobSpec", "PodSpec", "AutoscalerSpec", "ResourceSliceSpec", "VolumeAttachmentSpec",
    "Selector", "SelectorRequirement", "Term", "TopologySpreadConstraint", ".Container", ".Volume", ".Taint", "ContainerPort",
    "CSIPersistentVolumeSource", "ResourceSlice", "ResourcePool", ".Device", "CSINodeDriver",
)  # fmt: skip
_SCALARS = {"s": str, "y": str, "t": str, "u": str, "i": int, "l": int, "b": bool}


class Misfit(ValueError):
    """A value has the wrong type. ``schema.check`` provides the details."""


@cache
def _struct(name: str) -> tuple[dict[str, Field], dict[str, type], frozenset[str]]:
    """The fields of a definition, the Python types of its scalar fields, and those that a simulation requires."""
    known = schema.definition(name)
    fields = {} if known is None else known.fields
    required: tuple[str, ...] = known.required if known is not None and name.endswith(SIMULATED) else ()
    required += ("values",) if name.endswith("SelectorRequirement") else ()  # by most operators
    return fields, {key: _SCALARS[at.code] for key, at in fields.items() if at.code in _SCALARS}, frozenset(required)


class Conformer:
    """Conforms the objects of one dump; ``dropped`` collects the unknown fields as ``Type.field``."""

    def __init__(self) -> None:
        self.dropped: set[str] = set()
        self._done: dict[int, tuple[Any, Field, Any]] = {}
        self._absent: set[str] = set()  # the required fields that the present object lacks

    def conform(self, obj: Object, kind: Kind) -> Object:
        """Return the object fitted to the schema of its kind. Raises ValueError.

        It is validated only if it lacks a required field, because the zero value of that field may be valid.
        """
        self._absent.clear()
        fitted: Object = self.struct(obj, kind.schema)
        for error in kind.validate(kind.default(fitted)) if self._absent else ():
            if not self._absent.isdisjoint(tokens(error.field)):
                raise ValueError(f"{error.field}: {error.message}")
        return fitted

    def struct(self, value: Any, name: str) -> Any:
        """Return a value of the named definition: itself if nothing has to change. Raises ValueError."""
        fields, scalars, required = _struct(name)
        if not fields:
            return value
        if type(value) is not dict:
            raise Misfit
        if required and not required <= value.keys():
            self._absent |= required - value.keys()
        changes: Object = {}
        for key, item in value.items():
            if type(item) is scalars.get(key):
                continue
            if key not in fields:
                self.dropped.add(f"{name.rpartition('.')[2]}.{key}")
                changes[key] = None
            elif item is None:
                if key not in NULLABLE:
                    changes[key] = None
            elif (fitted := self._part(item, fields[key])) is not item:
                changes[key] = fitted
        return {key: item for key, item in (value | changes).items() if item is not None or key in NULLABLE} if changes else value

    def _part(self, value: Any, at: Field) -> Any:
        done = self._done.get(id(value))
        if done is None or done[1] is not at:
            make_room(self._done, PARTS_MAX)
            done = self._done[id(value)] = (value, at, self.struct(value, at.ref) if at.code == "@" else self._other(value, at))
        return done[2]

    def _other(self, value: Any, at: Field) -> Any:
        if at.code == "q":
            text = quantity.as_text(value)
            quantity.parse(text)
            return text
        if at.item is None:
            if type(value) is not _SCALARS.get(at.code, type(value)):
                raise Misfit
            return value
        if type(value) is not (list if at.code == "a" else dict):
            raise Misfit
        if isinstance(value, list):
            fitted: Any = [self._part(item, at.item) for item in value]
            if at.item.ref.endswith("Condition") and "status" in _struct(at.item.ref)[0]:
                fitted = [each if "status" in each else {**each, "status": "Unknown"} for each in fitted if "type" in each]
        else:
            fitted = {key: self._part(item, at.item) for key, item in value.items() if item is not None}
        return value if fitted == value else fitted
