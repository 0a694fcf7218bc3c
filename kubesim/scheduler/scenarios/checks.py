"""Validate a scenario before it runs: types, unknown fields, and values that the apiserver would refuse.

Each message names the place, the field, the value and what was expected.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from kubesim.api import schema
from kubesim.api.checker import Checker, Record, choices
from kubesim.api.kinds import KINDS
from kubesim.api.kinds.contract import Kind
from kubesim.types import Object

NEEDED = ("id", "nodes", "pending")
POD_LISTS = ("pending", "pods", "nominated")
# The lists of a scenario and the kinds in them.
KIND_OF = {
    "nodes": "nodes",
    **dict.fromkeys(POD_LISTS, "pods"),
    "namespaces": "namespaces",
    "pvs": "persistentvolumes",
    "pvcs": "persistentvolumeclaims",
    "storageClasses": "storageclasses.storage.k8s.io",
    "csiNodes": "csinodes.storage.k8s.io",
    "csiDrivers": "csidrivers.storage.k8s.io",
    "csiStorageCapacities": "csistoragecapacities.storage.k8s.io",
    "volumeAttachments": "volumeattachments.storage.k8s.io",
    "services": "services",
    "replicaSets": "replicasets.apps",
    "statefulSets": "statefulsets.apps",
    "replicationControllers": "replicationcontrollers",
    "priorityClasses": "priorityclasses.scheduling.k8s.io",
    "pdbs": "poddisruptionbudgets.policy",
    "deviceClasses": "deviceclasses.resource.k8s.io",
    "resourceSlices": "resourceslices.resource.k8s.io",
    "resourceClaims": "resourceclaims.resource.k8s.io",
    "podGroups": "podgroups.scheduling.k8s.io",
}
MODES = ("record", "nominate", "evict")
SCENARIO = Record(
    {"id": object, "family": object, "features": object, "preemption": MODES, "config": str, **dict.fromkeys(KIND_OF, list[dict])}, NEEDED
)


def ignored_fields(scenario: Mapping[str, Any]) -> list[str]:
    """A warning for each field that a scenario cannot have."""
    unknown = [name for name in scenario if name not in SCENARIO.fields]
    return [f"{name}: unknown field, ignored; expected {choices(name, list(SCENARIO.fields))}" for name in unknown]


def problems(scenario: Mapping[str, Any]) -> list[str]:
    """Every problem of shape; [] when the scenario can be run. O(its size)."""
    checker = Checker()
    checker.record("", {name: value for name, value in scenario.items() if name in SCENARIO.fields}, SCENARIO)
    found = [str(problem) for problem in checker.problems]
    for field, resource in () if found else KIND_OF.items():
        objects = scenario.get(field) or ()
        kind = KINDS.get(resource)
        seen: dict[tuple[str, str], int] = {}
        for index, obj in enumerate(objects):
            found += [f"{field}[{index}]{text}" for text in _object_problems(obj, kind)]
            if isinstance(obj.get("metadata"), dict):
                metadata = obj["metadata"]
                key = (str(metadata.get("namespace") or ""), str(metadata.get("name")))
                if key in seen:
                    found.append(f'{field}[{index}].metadata.name: Duplicate value: "{key[1]}": {field}[{seen[key]}] has it too')
                seen[key] = index
    return found


def _object_problems(obj: Any, kind: Kind | None) -> Iterator[str]:
    metadata = obj.get("metadata")
    if not isinstance(metadata, dict) or not metadata.get("name"):
        yield ".metadata.name: missing; expected the object's name"
        return
    if kind is None:
        return
    if kind.kind == "Pod" and not isinstance(obj.get("spec"), dict):
        yield f' (Pod "{metadata["name"]}").spec: missing; expected the Pod\'s spec'
        return
    for problem in schema.check(obj, kind.schema):
        yield f' ({kind.kind} "{metadata["name"]}").{problem}'


def pod_problems(pod: Object, field: str, index: int) -> list[str]:
    """Return the apiserver's validation errors for an admitted Pod."""
    kind = KINDS.by_resource("pods")
    name = pod["metadata"]["name"]
    return [f'{field}[{index}] (Pod "{name}").{error.field}: {error.message}' for error in kind.validate(pod)]
