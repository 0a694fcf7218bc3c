"""Defaults of a Pod spec, in a Pod and in a Pod template.

Upstream: SetDefaults_PodSpec and SetDefaults_Pod in pkg/apis/core/v1/defaults.go. Pods share the spec of their template, and a bound Pod
still shares its containers and volumes. Both the spec and those lists are cached by identity, so defaulting a known spec takes a few
dictionary lookups.
"""

from collections.abc import Callable

from kubesim.api.kinds.parts.containers import (
    canonical_amounts,
    canonical_resources,
    default_template_container,
    with_requests,
)
from kubesim.api.kinds.parts.shape import change, each, fill, put
from kubesim.api.kinds.parts.volumes import default_volume
from kubesim.api.memo import IdentityMemo
from kubesim.api.resources import container_requests, is_pod_level
from kubesim.types import Object

_TEMPLATE = {
    "restartPolicy": "Always",
    "terminationGracePeriodSeconds": 30,
    "dnsPolicy": "ClusterFirst",
    "securityContext": {},
    "schedulerName": "default-scheduler",
}
_POD = {**_TEMPLATE, "enableServiceLinks": True}
_LISTS = ("containers", "initContainers", "ephemeralContainers")

_template_containers: IdentityMemo[list[Object]] = IdentityMemo(lambda items: each(items, default_template_container))
_pod_containers: IdentityMemo[list[Object]] = IdentityMemo(lambda items: each(_template_containers(items), with_requests))
_volumes: IdentityMemo[list[Object]] = IdentityMemo(lambda items: each(items, default_volume))


def _known(memo: IdentityMemo[list[Object]], items: list[Object]) -> list[Object]:
    """Default a list through a cache. The result is cached as already defaulted."""
    result = memo(items)
    if result is not items:
        memo.remember(result, result)
    return result


def _default(spec: Object, defaults: Object, containers: IdentityMemo[list[Object]]) -> Object:
    filled = fill(spec, defaults)
    for name in _LISTS:
        if items := filled.get(name):
            filled = put(filled, name, _known(containers, items))
    if volumes := filled.get("volumes"):
        filled = put(filled, "volumes", _known(_volumes, volumes))
    if account := filled.get("serviceAccountName") or filled.get("serviceAccount"):
        filled = fill(filled, {"serviceAccountName": account})
        filled = put(filled, "serviceAccount", filled["serviceAccountName"])
    if "overhead" in filled:
        filled = change(filled, "overhead", canonical_amounts)
    return change(filled, "resources", canonical_resources) if "resources" in filled else filled


def _default_template(spec: Object) -> Object:
    return _default(spec, _TEMPLATE, _template_containers)


def _default_pod(spec: Object) -> Object:
    filled = _default(spec, _POD, _pod_containers)
    if filled["terminationGracePeriodSeconds"] < 0:
        filled = {**filled, "terminationGracePeriodSeconds": 1}
    if filled.get("hostNetwork"):
        for name in _LISTS:
            filled = change(filled, name, lambda items: each(items, _with_host_ports))
    return change(filled, "resources", lambda whole: _pod_requests(whole, filled)) if "resources" in filled else filled


def _pod_requests(whole: Object, spec: Object) -> Object:
    """Default Pod-level requests to the containers' total, or else to the Pod-level limit (defaultPodRequests)."""
    limits, asked = whole.get("limits") or {}, whole.get("requests") or {}
    if not limits:
        return whole
    amounts = container_requests(spec)
    of_containers = {name: amount for name, amount in amounts.items() if is_pod_level(name) and not name.startswith("hugepages-")}
    filled = fill(fill(asked, of_containers), {name: limit for name, limit in limits.items() if is_pod_level(name)})
    return whole if filled is asked else {**whole, "requests": filled}


def _with_host_ports(container: Object) -> Object:
    return change(container, "ports", lambda ports: each(ports, _with_host_port))


def _with_host_port(port: Object) -> Object:
    return port if port.get("hostPort") else {**port, "hostPort": port["containerPort"]}


class _Defaults:
    """A defaulting function cached by argument identity. Results are cached as already defaulted; a hit is one lookup."""

    __slots__ = ("_function", "_memo")

    def __init__(self, function: Callable[[Object], Object]) -> None:
        self._function = function
        self._memo: IdentityMemo[Object] = IdentityMemo(self._computed)

    def _computed(self, spec: Object) -> Object:
        result = self._function(spec)
        if result is not spec:
            self._memo.remember(result, result)
        return result

    @property
    def call(self) -> Callable[[Object], Object]:
        return self._memo


default_template_spec = _Defaults(_default_template).call  # the spec of a Pod template with its defaults
default_pod_spec = _Defaults(_default_pod).call  # the spec of a Pod with its defaults


def default_template(template: Object) -> Object:
    """A Pod template (metadata and spec) with its defaults."""
    spec = template.get("spec")
    return template if spec is None else put(template, "spec", default_template_spec(spec))
