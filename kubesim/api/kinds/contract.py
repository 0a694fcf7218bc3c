"""``Kind`` describes one Kubernetes kind: its discovery data and its strategy functions, which the apiserver calls in this order.

create: ``default`` -> admission (mutating) -> ``prepare_create`` -> ``validate`` -> admission (validating) -> store
update: ``default`` -> admission -> ``prepare_update`` -> ``validate`` + ``validate_update`` -> admission -> store

All functions take JSON dicts and must not modify them, because they may be shared with the store or with other Pods of a template.
``default`` and the ``prepare`` functions return a new object that shares the unchanged parts. The ``validate`` functions return field
errors in upstream's order.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, NamedTuple

from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.metadata import metadata_update_errors
from kubesim.types import Object


class Column(NamedTuple):
    """A printer column of ``kubectl get``: ``cell(obj, now_ns)`` gives a JSON value; priority > 0 is shown by ``-o wide`` only.

    A column without a name produces a cell without a header, as one upstream printer does.
    """

    name: str
    cell: Callable[[Object, int], Any]
    type: str = "string"
    priority: int = 0
    format: str = ""


def _unchanged(obj: Object) -> Object:
    return obj


def _keep_new(new: Object, old: Object) -> Object:
    return new


def _no_errors(*_: Object) -> Sequence[FieldError]:
    return ()


class ErrorGroup(Enum):
    """A group of the validation errors that an update can have. Upstream reports the groups in an order that depends on the kind."""

    INVALID_METADATA = auto()  # what ``Strategy.validate`` finds in the new object's metadata
    INVALID_FIELDS = auto()  # what it finds in the other fields
    CHANGED_METADATA = auto()  # what ``Strategy.validate_update``, which compares the old and the new object, finds in the metadata
    CHANGED_FIELDS = auto()  # what it finds in the other fields


# The values of ``update_error_order`` that several kinds have.
WITHOUT_INVALID_METADATA = (ErrorGroup.CHANGED_METADATA, ErrorGroup.INVALID_FIELDS, ErrorGroup.CHANGED_FIELDS)
WITHOUT_CHANGED_METADATA = (ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS, ErrorGroup.CHANGED_FIELDS)
WITHOUT_CHANGES = (ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS)
CHANGES_FIRST = (ErrorGroup.CHANGED_METADATA, ErrorGroup.CHANGED_FIELDS, ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS)
METADATA_FIRST = (ErrorGroup.CHANGED_METADATA, ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS, ErrorGroup.CHANGED_FIELDS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Strategy:
    """The behaviour of a kind. Each module api/kinds/<kind>.py exports an instance as ``STRATEGY``."""

    default: Callable[[Object], Object] = _unchanged
    prepare_create: Callable[[Object], Object] = _unchanged
    prepare_update: Callable[[Object, Object], Object] = _keep_new  # (new, old): keeps the old status; does not raise the generation
    # (new, old, the current timestamp), after ``prepare_update``: sets the times that upstream defaults from its clock.
    stamp_update: Callable[[Object, Object, str], Object] | None = None
    prepare_status: Callable[[Object, Object], Object] = _keep_new  # (new, old) for the status subresource: returns a new object
    validate: Callable[[Object], Sequence[FieldError]] = _no_errors
    validate_create: Callable[[Object], Sequence[FieldError]] | None = None  # runs on create, in addition to ``validate``
    validate_update: Callable[[Object, Object], Sequence[FieldError]] = metadata_update_errors
    validate_status: Callable[[Object, Object], Sequence[FieldError]] = _no_errors
    # Extra checks of a status update that comes from an API client. The simulated components skip them.
    validate_client_status: Callable[[Object, Object], Sequence[FieldError]] = _no_errors
    columns: tuple[Column, ...] = ()
    row_order: Callable[[Object], Any] | None = None  # sort key for table rows; default: list order
    # Annotations that upstream's internal Go type keeps as fields. Metadata-only responses are built from that type, and so lack them.
    field_annotations: tuple[str, ...] = ()
    selectable_fields: Mapping[str, Callable[[Object], str]] = field(default_factory=dict)  # besides name and namespace
    has_generation: bool = True  # metadata.generation starts at 1 and increases when the spec changes
    allow_unconditional_update: bool = True  # an update may omit metadata.resourceVersion
    update_error_order: tuple[ErrorGroup, ...] = tuple(ErrorGroup)  # as upstream reports them; a group may repeat or be absent
    generates_names: bool = True  # False: generateName gets no random suffix, as for IPAddress upstream
    allow_create_on_update: bool = False  # an update of a missing object creates it
    verbatim_fields: tuple[str, ...] = ()  # fields that upstream stores as raw JSON bytes (see ``kubesim.api.go.verbatim``)
    # Called with the object and the current timestamp on the first delete request. The result is stored, and the object is not removed yet.
    prepare_delete: Callable[[Object, str], Object] | None = None
    default_grace_period_seconds: Callable[[Object], int] | None = None  # Pods only: graceful deletion


@dataclass(frozen=True, slots=True, kw_only=True)
class Kind(Strategy):
    """One kind of the API, at its storage version: its strategy and its discovery data."""

    group: str = ""  # empty for the core group
    version: str = "v1"
    kind: str
    plural: str
    singular: str = ""
    namespaced: bool = True
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    schema: str = ""  # name of the definition in the schema data, e.g. "io.k8s.api.apps.v1.Deployment"
    subresources: tuple[str, ...] = ()  # "status", "scale", "binding", ...
    scale: Mapping[str, str] | None = None  # custom resources only: the JSON paths of its scale subresource
    is_custom: bool = False  # defined by a CustomResourceDefinition
    schema_owner: object = None  # custom resources only: keeps ``schema`` registered
    resource: str = ""  # "plural" or "plural.group": the key of the registry, filled in below

    def __post_init__(self) -> None:
        object.__setattr__(self, "resource", f"{self.plural}.{self.group}" if self.group else self.plural)
        object.__setattr__(self, "singular", self.singular or self.kind.lower())

    @property
    def api_version(self) -> str:
        """Return ``group/version``, or only ``version`` for the core group."""
        return f"{self.group}/{self.version}" if self.group else self.version
