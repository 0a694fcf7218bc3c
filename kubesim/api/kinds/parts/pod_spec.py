"""Apply the API defaults to a Pod spec, in a Pod or in a Pod template. Arguments are never modified.

The Pods of a template share one spec object, and after binding they still share its lists of containers and volumes. So results are cached
by the identity of the spec and of those lists (``IdentityMemo``), and defaulting a known spec takes a few dictionary lookups.

Upstream: SetDefaults_PodSpec and SetDefaults_Pod in pkg/apis/core/v1/defaults.go.
"""

from collections.abc import Callable

from kubesim.api import quantity
from kubesim.api.kinds.parts.containers import (
    canonical_amounts,
    canonical_resources,
    default_requests,
    default_template_container,
)
from kubesim.api.kinds.parts.copy_on_write import Transform, get_in, map_field, map_field_items, map_items, with_defaults, with_key
from kubesim.api.kinds.parts.volumes import default_volume
from kubesim.api.memo import IdentityMemo
from kubesim.api.resources import container_requests, is_pod_level
from kubesim.types import Object

_TEMPLATE_DEFAULTS = {
    "restartPolicy": "Always",
    "terminationGracePeriodSeconds": 30,
    "dnsPolicy": "ClusterFirst",
    "securityContext": {},
    "schedulerName": "default-scheduler",
}
_POD_DEFAULTS = {**_TEMPLATE_DEFAULTS, "enableServiceLinks": True}
_CONTAINER_LISTS = ("containers", "initContainers", "ephemeralContainers")

_default_template_containers: IdentityMemo[list[Object]] = IdentityMemo(lambda items: map_items(items, default_template_container))
_default_pod_containers: IdentityMemo[list[Object]] = IdentityMemo(
    lambda items: map_items(_default_template_containers(items), default_requests)
)
_default_volumes: IdentityMemo[list[Object]] = IdentityMemo(lambda items: map_items(items, default_volume))


def _default_list_cached(memo: IdentityMemo[list[Object]], items: list[Object]) -> list[Object]:
    """Apply the defaults to a list through ``memo``. Also cache that the result needs no further defaults."""
    result = memo(items)
    if result is not items:
        memo.remember(result, result)  # from now on, memo(result) returns ``result`` without computing it
    return result


def _default(spec: Object, defaults: Object, default_containers: IdentityMemo[list[Object]]) -> Object:
    """Apply what Pods and templates have in common: ``defaults`` to the spec's fields, ``default_containers`` to each container list."""
    defaulted = with_defaults(spec, defaults)
    for name in _CONTAINER_LISTS:
        if items := defaulted.get(name):
            defaulted = with_key(defaulted, name, _default_list_cached(default_containers, items))
    if volumes := defaulted.get("volumes"):
        defaulted = with_key(defaulted, "volumes", _default_list_cached(_default_volumes, volumes))
    account = defaulted.get("serviceAccountName") or defaulted.get("serviceAccount")  # the second is a deprecated alias
    if account:
        defaulted = with_defaults(defaulted, {"serviceAccountName": account})
        defaulted = with_key(defaulted, "serviceAccount", defaulted["serviceAccountName"])
    if "overhead" in defaulted:
        defaulted = map_field(defaulted, "overhead", canonical_amounts)
    return map_field(defaulted, "resources", canonical_resources) if "resources" in defaulted else defaulted


def _default_template_spec_uncached(spec: Object) -> Object:
    return _default(spec, _TEMPLATE_DEFAULTS, _default_template_containers)


def _default_without_pod_resources(spec: Object) -> Object:
    defaulted = _default(spec, _POD_DEFAULTS, _default_pod_containers)
    if defaulted["terminationGracePeriodSeconds"] < 0:
        defaulted = {**defaulted, "terminationGracePeriodSeconds": 1}
    if defaulted.get("hostNetwork"):
        for name in _CONTAINER_LISTS:
            defaulted = map_field_items(defaulted, name, _with_host_ports)
    return defaulted


def _default_pod_spec_uncached(spec: Object) -> Object:
    defaulted = _default_without_pod_resources(spec)
    if not get_in(defaulted, "resources", "limits"):
        return defaulted
    return with_key(defaulted, "resources", _pod_requests(defaulted["resources"], defaulted))


def _default_pod_resources_uncached(spec: Object) -> Object:
    """Default Pod-level requests, and then each limit that all containers have to their total (DefaultPodLevelResources)."""
    pod_resources = _pod_requests(spec["resources"], spec)
    containers = [container for name in _CONTAINER_LISTS for container in spec.get(name) or ()]
    totals, limits = container_requests(spec, "limits"), {}
    for name, request in pod_resources.get("requests", {}).items():
        if name in totals and all(get_in(container, "resources", "limits", name) for container in containers):
            limits[name] = request if quantity.compare(request, totals[name]) > 0 else totals[name]
    if limits:
        pod_resources = with_key(pod_resources, "limits", with_defaults(pod_resources.get("limits") or {}, limits))
    return with_key(spec, "resources", pod_resources)


def _pod_requests(pod_resources: Object, spec: Object) -> Object:
    """Default Pod-level requests to the containers' total, or else to the Pod-level limit (defaultPodRequests)."""
    limits, requests = pod_resources.get("limits") or {}, pod_resources.get("requests") or {}
    amounts = container_requests(spec)
    container_totals = {name: amount for name, amount in amounts.items() if is_pod_level(name) and not name.startswith("hugepages-")}
    defaulted = with_defaults(
        with_defaults(requests, container_totals), {name: limit for name, limit in limits.items() if is_pod_level(name)}
    )
    return pod_resources if defaulted is requests else {**pod_resources, "requests": defaulted}


def _with_host_ports(container: Object) -> Object:
    """Default each ``hostPort`` to its ``containerPort``, for a container of a Pod with ``hostNetwork``."""
    return map_field_items(container, "ports", _with_host_port)


def _with_host_port(port: Object) -> Object:
    return port if port.get("hostPort") or "containerPort" not in port else {**port, "hostPort": port["containerPort"]}


def _cached_defaulter(function: Transform) -> Callable[[Object], Object]:
    """Cache a defaulting function by the identity of its argument. Defaulting a result again is also a cache hit."""

    def compute(spec: Object) -> Object:
        result: Object = function(spec)
        if result is not spec:
            memo.remember(result, result)
        return result

    memo: IdentityMemo[Object] = IdentityMemo(compute)
    return memo


default_template_spec = _cached_defaulter(_default_template_spec_uncached)  # applies the defaults to the spec of a Pod template
default_pod_spec = _cached_defaulter(_default_pod_spec_uncached)  # applies the defaults to the spec of a Pod
# With the gate PodLevelResourcesFixDefaulting, these two take its place: one before admission, and one after it.
default_before_admission = _cached_defaulter(_default_without_pod_resources)
default_pod_resources = _cached_defaulter(_default_pod_resources_uncached)


def default_template(template: Object) -> Object:
    """Apply the defaults to the spec of a Pod template."""
    spec = template.get("spec")
    return template if spec is None else with_key(template, "spec", default_template_spec(spec))
