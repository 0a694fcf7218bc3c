"""The RuntimeClass admission plugin: it gives a Pod the overhead, node selector and tolerations of its RuntimeClass, which must exist.

Upstream: plugin/pkg/admission/runtimeclass/admission.go.
"""

from kubesim.apiserver.admission.contract import CREATE, Attributes, ClusterReader, Plugin, refuse
from kubesim.types import Object

CLASSES = "runtimeclasses.node.k8s.io"


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Add the overhead, node selector and tolerations of the Pod's RuntimeClass. Deny the Pod if they conflict with its spec."""
    pod: Object = attributes.obj
    spec = pod.get("spec") or {}
    name = spec.get("runtimeClassName")
    if not name:
        if spec.get("overhead"):
            raise refuse(attributes, "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead")
        return pod
    runtime_class = cluster.peek(CLASSES, "", name)  # a RuntimeClass has no namespace
    if runtime_class is None:
        raise refuse(attributes, f'pod rejected: RuntimeClass "{name}" not found')
    changes = {**_overhead(attributes, spec, runtime_class), **_scheduling(attributes, spec, runtime_class)}
    return {**pod, "spec": {**spec, **changes}} if changes else pod


def _overhead(attributes: Attributes, spec: Object, runtime_class: Object) -> Object:
    fixed = (runtime_class.get("overhead") or {}).get("podFixed")
    given = spec.get("overhead")
    if given and given != fixed:
        raise refuse(attributes, "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead")
    return {"overhead": fixed} if fixed and not given else {}


def _scheduling(attributes: Attributes, spec: Object, runtime_class: Object) -> Object:
    scheduling = runtime_class.get("scheduling") or {}
    changes: Object = {}
    selector, given = scheduling.get("nodeSelector") or {}, spec.get("nodeSelector") or {}
    for key, value in selector.items():
        if given.get(key, value) != value:
            conflict = f"conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}"
            raise refuse(attributes, f"{conflict}; pod.spec.nodeSelector[{key}] = {given[key]}")
    if selector.items() - given.items():
        changes["nodeSelector"] = {**given, **selector}
    tolerations = spec.get("tolerations") or []
    added = [toleration for toleration in scheduling.get("tolerations") or () if toleration not in tolerations]
    if added:
        changes["tolerations"] = [*tolerations, *added]
    return changes


# With ``cache_by_spec``, the plugin runs only once for all Pods in a namespace that share one ``spec`` dict.
PLUGIN = Plugin("RuntimeClass", (CREATE,), ("pods",), mutate=mutate, cache_by_spec=True)
