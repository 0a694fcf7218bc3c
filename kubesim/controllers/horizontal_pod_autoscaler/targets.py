"""Resolves the objects that a HorizontalPodAutoscaler refers to: its scale target, and the workloads behind an Object metric."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from kubesim.api import selectors
from kubesim.apiserver.subresources.scale import scale_of
from kubesim.controllers.manager.contract import View
from kubesim.controllers.manager.discovery import SCALABLE_RESOURCES, Discovery, ServedKind
from kubesim.types import Object

Workload = tuple[str, str]  # kind, name
WORKLOAD_RESOURCES = {**SCALABLE_RESOURCES, "DaemonSet": "daemonsets.apps"}  # by kind: what can have a demand
INGRESSES = "ingresses.networking.k8s.io"
ROUTE_KINDS = ("HTTPRoute", "GRPCRoute")


class Target(NamedTuple):
    """A scale target, with the content of its scale subresource."""

    resource: str
    obj: Object
    replicas: int
    observed_replicas: int
    selector: str


def kind_of(reference: Object, view: View) -> ServedKind | None:
    """Return the kind that a reference names. As upstream, only the group of its ``apiVersion`` counts."""
    return view.derived(Discovery).find_in_group(group_of(reference), reference["kind"])


def group_of(reference: Object) -> str:
    api_version: str = reference.get("apiVersion", "")
    return api_version.rpartition("/")[0]


def find_target(kind: ServedKind, key: str, view: View) -> Target | None:
    """Return the target, or None if it is not in the cache or has no scale subresource. Raises ApiError if its Scale cannot be built."""
    obj = view.get(kind.resource, key) if kind.is_scalable else None
    if obj is None:
        return None
    scale = scale_of(obj, kind.scale_paths)
    return Target(kind.resource, obj, scale["spec"].get("replicas", 0), scale["status"]["replicas"], scale["status"].get("selector", ""))


def workloads_behind(described: Object, namespace: str, candidates: Collection[Workload], view: View) -> list[Workload] | None:
    """Return the candidates whose load passes through an object, or None if the object does not exist or does not tell."""
    kind, name = described["kind"], described["name"]
    if kind in WORKLOAD_RESOURCES:
        return [each for each in candidates if each == (kind, name)]
    if kind == "Namespace":
        return list(candidates)
    names = _service_names(described, namespace, view)
    services = [service for each in names if (service := view.get("services", f"{namespace}/{each}")) is not None]
    if not services:
        return None
    matchers = [selectors.from_labels(each["spec"]["selector"]).matches for each in services if each["spec"].get("selector")]
    return [each for each in candidates if any(matches(_pod_labels(each, namespace, view)) for matches in matchers)]


def _service_names(described: Object, namespace: str, view: View) -> Iterator[str]:
    """Yield the name of a Service, or those of the backends of an Ingress or a route."""
    key = f"{namespace}/{described['name']}"
    if described["kind"] == "Service":
        yield described["name"]
    elif described["kind"] == "Ingress":
        spec = (view.get(INGRESSES, key) or {}).get("spec") or {}
        paths = [path for rule in spec.get("rules") or () for path in (rule.get("http") or {}).get("paths") or ()]
        backends = [spec.get("defaultBackend") or {}, *(path["backend"] for path in paths)]
        yield from (backend["service"]["name"] for backend in backends if backend.get("service"))
    elif described["kind"] in ROUTE_KINDS and (kind := kind_of(described, view)) is not None:
        rules = ((view.get(kind.resource, key) or {}).get("spec") or {}).get("rules") or ()
        yield from (backend.get("name", "") for rule in rules for backend in rule.get("backendRefs") or ())


def _pod_labels(workload: Workload, namespace: str, view: View) -> Object:
    kind, name = workload
    obj = view.get(WORKLOAD_RESOURCES[kind], f"{namespace}/{name}")
    return {} if obj is None else (obj["spec"]["template"].get("metadata") or {}).get("labels") or {}
