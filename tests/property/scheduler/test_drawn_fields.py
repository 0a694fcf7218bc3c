"""Any two optional fields of a device, a request, a volume or a claim meet on one object in the short suite.

As in ``controllers/test_drawn_settings.py``, the claim is about how often they meet, and not about one run.
"""

from collections import Counter, defaultdict
from itertools import combinations
from random import Random

import pytest

from tests.property import test_devices, test_volumes
from tests.property.scheduler import device_scenes, volume_scenes
from tests.property.scheduler.device_inputs import DeviceInputs, slices_of
from tests.property.scheduler.plain_allocator import alternatives_of, devices_of
from tests.property.scheduler.volume_inputs import VOLUME_COUNT, VolumeInputs

pytestmark = pytest.mark.slow

SAMPLE_SIZE = 60  # cases of each theme
CLAIM_COUNT = 10  # a case has more
MISS_MAX = 0.05  # the chance that a run of the short suite lacks a given pair
NODE_NAMES = ["n0", "n1", "n2"]
FIELDS = {
    "device": {"capacity", "allowMultipleAllocations", "consumesCounters", "taints", "bindsToNode", "bindingConditions", "remote"},
    "request": {"count", "allocationMode", "selectors", "tolerations", "capacity", "adminAccess", "sub-request", "constraints", "config"},
    "volume": {"volumeMode", "volumeAttributesClassName", "nodeAffinity", "claimRef", "labels", "annotations"},
    "claim": {"volumeMode", "volumeAttributesClassName", "selector", "annotations"},
}
OTHER_FIELDS = {
    "device": {"name", "attributes", "bindingFailureConditions", "nodeName", "nodeSelector", "allNodes"},
    "request": {"name", "deviceClassName", "requests"},
    "volume": {"name", "storageClassName", "capacity", "accessModes", "csi", "nfs", "awsElasticBlockStore"},
    "claim": {"name", "namespace", "storageClassName", "accessModes", "resources"},
}
REFUSED_PAIRS = {("allocationMode", "count"), ("adminAccess", "sub-request")}  # by the apiserver


def device_fields(seed, theme):
    """Yield the kind and the fields of each object of a case."""
    inputs = DeviceInputs(Random(f"{theme} {seed}"), device_scenes.THEMES[theme])
    for each in (each for pool in inputs.pools(NODE_NAMES) for each in slices_of(pool)):
        for device in devices_of(each["spec"]):
            yield "device", {*device.obj, *["remote"] * ("nodeName" not in device.place)}
    for spec in (inputs.claim_spec()["devices"] for _ in range(CLAIM_COUNT)):
        for name, body in (each for request in spec["requests"] for each in alternatives_of(request)):
            yield (
                "request",
                {*spec, *(field for field, value in body.items() if (field, value) != ("count", 1)), *["sub-request"] * ("/" in name)},
            )


def volume_fields(seed, theme):
    focus, _ = volume_scenes.THEMES[theme]
    inputs = VolumeInputs(Random(f"{theme} {seed}"), NODE_NAMES, focus)
    for kind, objects in (("volume", map(inputs.volume, range(VOLUME_COUNT))), ("claim", map(inputs.claim, ["data"] * CLAIM_COUNT))):
        for each in objects:
            yield kind, {*each["metadata"], *each["spec"]}


@pytest.mark.parametrize(
    ("fields_of", "module"), [(device_fields, test_devices), (volume_fields, test_volumes)], ids=["devices", "volumes"]
)
def test_any_two_fields_meet(fields_of, module):
    misses = defaultdict(lambda: 1.0)
    for theme in module.THEMES:
        counts, kinds = Counter(), set()
        for seed in range(SAMPLE_SIZE):
            pairs = set()
            for kind, fields in fields_of(seed, theme):
                assert fields - OTHER_FIELDS[kind] <= FIELDS[kind], "add the new field to FIELDS"
                pairs |= {(kind, pair) for pair in combinations(sorted(fields), 2)}
                kinds.add(kind)
            counts.update(pairs)
        for kind in kinds:
            for pair in set(combinations(sorted(FIELDS[kind]), 2)) - REFUSED_PAIRS:
                misses[kind, pair] *= (1 - counts[kind, pair] / SAMPLE_SIZE) ** module.SEED_COUNT
    assert {each: round(miss, 2) for each, miss in misses.items() if miss > MISS_MAX} == {}
