"""The interface of an admission plugin.

A plugin is a module of this package that exports ``PLUGIN``. Its ``mutate`` returns the object, or a changed copy that shares the rest;
``validate`` returns nothing. Both deny a request by raising an ApiError, and read the cluster only through ``ClusterReader``.

Two flags let the admission chain cache the result of ``mutate``:

- ``cache_by_spec``: on create, the plugin changes only ``spec``. Its result depends only on the namespace, on ``spec``, and on the objects
  of ``registry.READ_BY_PLUGINS``, such as LimitRanges. It then runs once for all objects in a namespace that share one ``spec`` dict.
- ``cache_by_namespace``: in addition, the plugin neither reads nor changes the object, so it runs once per namespace.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Protocol

from kubesim.api.errors import ApiError, forbidden
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.types import Object

CREATE, UPDATE, DELETE = "CREATE", "UPDATE", "DELETE"


class Attributes:
    """One operation under admission. ``old`` is None on create, ``obj`` is None on delete; ``name`` may be a generateName."""

    __slots__ = ("name", "namespace", "obj", "old", "operation", "request", "resource")

    def __init__(self, operation: str, resource: Resource, request: Request, name: str, obj: Object | None, old: Object | None) -> None:
        self.operation = operation
        self.resource = resource
        self.request = request
        self.namespace = request.namespace
        self.name = name
        self.obj: Any = obj
        self.old: Any = old


class ClusterReader(Protocol):
    """A plugin's read access to the cluster. Like upstream's informers, it may lag behind etcd."""

    def peek(self, resource: str, namespace: str, name: str) -> Object | None:
        """One object, or None."""

    def peek_all(self, resource: str, namespace: str = "") -> Iterable[Object]:
        """All objects of a resource (in one namespace), in key order."""


Mutate = Callable[[Attributes, ClusterReader], Object]
Validate = Callable[[Attributes, ClusterReader], None]


@dataclass(frozen=True, slots=True)
class Plugin:
    """One admission plugin. It runs for its ``operations`` (CREATE, UPDATE, DELETE) on its ``resources``, or on all if none is listed."""

    name: str
    operations: tuple[str, ...]
    resources: tuple[str, ...] = ()
    mutate: Mutate | None = None
    validate: Validate | None = None
    cache_by_spec: bool = False
    cache_by_namespace: bool = False
    validates: tuple[tuple[str, str], ...] = ()  # restricts ``validate`` to these (operation, resource) pairs
    subresources: tuple[str, ...] = ()  # ``validate`` also runs for these subresources
    # Returns False if the plugin can be skipped in a namespace ("" for cluster-scoped objects). If this is None, it is never skipped.
    applies: Callable[[ClusterReader, str], bool] | None = None


def refuse(attributes: Attributes, why: str) -> ApiError:
    """Return the 403 error with which a plugin denies the request, in upstream's wording (admission.NewForbidden)."""
    return forbidden(attributes.resource.name, attributes.name or "Unknown", why)
