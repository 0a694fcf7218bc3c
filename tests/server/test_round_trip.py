"""Writing back what was read changes nothing: for every kind, in every encoding."""

import random

import pytest

from kubesim.server.apiserver.encoding.media import JSON, PROTOBUF, YAML
from tests.server.door import Door
from tests.server.variations import edited, edits_of, specimens

EDITS_PER_KIND = 8
MERGE = "application/merge-patch+json"
CONTAINER = ("spec", "containers", 0)
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
POD_EDITS = [
    ((*CONTAINER, "env", 0, "valueFrom", "resourceFieldRef", "divisor"), None),
    ((*CONTAINER, "readinessProbe", "httpGet", "httpHeaders", 0, "value"), None),
    (("spec", "volumes", 0, "ephemeral", "volumeClaimTemplate"), {"spec": CLAIM}),
]
REGRESSIONS = {
    "Pod": POD_EDITS,
    **{kind: [(("spec", "template", *path), value) for path, value in POD_EDITS] for kind in ("Deployment", "Job")},
    "Node": [(("status", "conditions", 0), {})],
    "ServiceAccount": [(("secrets", 0), {})],
    "PriorityLevelConfiguration": [(("spec", "limited", "limitResponse", "queuing", "queues"), 0)],
    "ResourceClaim": [(("spec",), {})],
    "ResourceSlice": [(("spec", "devices"), None)],
}


@pytest.fixture(scope="module")
def door():
    return Door()


def round_trip(door, kind, collection, obj):
    """Create an object and write it back in every way; returns the response to the create."""
    created = door.ask("POST", collection, obj)
    assert created.status < 500, (obj, created.body)
    if created.status != 201:
        return created
    path = f"{collection}/{obj['metadata']['name']}"
    try:
        if "status" in obj and "status" in kind.subresources:
            assert door.ask("PATCH", f"{path}/status", {"status": obj["status"]}, headers={"content-type": MERGE}).status < 500, obj
        if kind.kind == "PersistentVolumeClaim":  # as upstream, the first write stores the default phase
            door.ask("PATCH", path, {}, headers={"content-type": MERGE})
        before = door.ask("GET", path).json
        assert door.ask("GET", path, headers={"accept": f"{JSON};as=Table;v=v1;g=meta.k8s.io"}).status == 200, obj
        for method, media, sent in (("PUT", JSON, JSON), ("PUT", PROTOBUF, PROTOBUF), ("PUT", YAML, YAML), ("PATCH", JSON, MERGE)):
            read = door.ask("GET", path, headers={"accept": media})
            assert door.ask(method, path, read.body, headers={"content-type": sent}).json == before, (sent, obj)
    finally:
        stored = next(each for each in door.server.registry.by_name.values() if each.kind.kind == kind.kind)
        door.server.store.delete(stored.key("default" * kind.namespaced, obj["metadata"]["name"]))
    return created


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "collection", "obj"), [pytest.param(*each, id=each[0].schema) for each in specimens()])
def test_writing_back_an_unchanged_object_changes_nothing(door, kind, collection, obj):
    for valid in (obj, *(edited(kind, obj, *edit) for edit in REGRESSIONS.get(kind.kind, ()))):
        created = round_trip(door, kind, collection, valid)
        assert created.status == 201, created.body
    edits = edits_of(kind)
    for edit in random.Random(1).sample(edits, min(len(edits), EDITS_PER_KIND)):
        round_trip(door, kind, collection, edited(kind, obj, *edit))
