"""At their size in ``make test``, the properties of devices, volumes and bindings notice bugs of the scheduler."""

import pytest

from kubesim.scheduler.plugins.devices import selectors
from tests.property import test_bindings, test_devices, test_volumes
from tests.property.controllers.test_planted_bugs import plant
from tests.samples import first_examples, share_of

pytestmark = pytest.mark.slow

DEVICES = test_devices.test_each_decision_is_that_of_the_plain_allocator
VOLUMES = test_volumes.test_each_decision_is_that_of_the_plain_filters
BINDINGS = test_bindings.test_each_binding_keeps_the_promises

# The property, its theme, a function of the scheduler, some of its text, and what replaces that.
BUGS = {
    "layouts that differ in their counters are one": (
        DEVICES, "counters", "plugins.devices.layouts:Layouts._shape_of", "fields, counters,", "fields,",
    ),
    "layouts that differ in a constrained value are one": (
        DEVICES, "constraints", "plugins.devices.layouts:Layouts.of", "numbers.setdefault(value, len(numbers))", "0",
    ),
    "a selector reads no qualified name": (
        DEVICES, "selectors", "plugins.devices.selectors:_keys_in", '(name, f"{domain}/{name}")', "(name,)",
    ),
    "a shared partition consumes its counters with each share": (
        DEVICES, "shared partitions", "plugins.devices.search:Search._try", " and not (is_shared and self._shares.get(position))", "",
    ),
    "a shared partition in use consumes no counters": (
        DEVICES, "shared partitions", "plugins.devices.search:Search._take_counters", "self._usage.allocated", "self._usage.exclusive",
    ),
    "a share stays after backtracking": (DEVICES, "shares", "plugins.devices.search:Search._try", "self._shares[position].pop()", "pass"),
    "admin access counts as a demand": (
        DEVICES, "admin", "plugins.devices.requests:Match.demands.func", "not each.request.has_admin_access and ", "",
    ),
    "admin access holds a device": (DEVICES, "all", "plugins.devices.usage:Holdings.add", 'not result.get("adminAccess")', "True"),
    "a second pool's shares are misplaced": (DEVICES, "remote", "plugins.devices.usage:Holdings.usage_of", "start + position", "position"),
    "a changed class is missed": (
        DEVICES, "selectors", "plugins.devices.inventory:DeviceInventory._class_changed", "self._kinds.clear()", "pass",
    ),
    "a new taint rule is missed": (
        DEVICES, "taints", "plugins.devices.inventory:DeviceInventory._rule_changed", "self._pools.clear()", "pass",
    ),
    "bindsToNode is ignored": (DEVICES, "remote", "plugins.devices.allocation:_node_term", ' or device.obj.get("bindsToNode")', ""),
    "a constraint misses the sub-requests of its request": (
        DEVICES, "alternatives", "plugins.devices.requests:DeviceRequest.is_named_in", ' or self.name.partition("/")[0] in names', "",
    ),
    "a bound member's deletion is missed": (
        BINDINGS, "groups", "scheduler:Scheduler._remove_bound", '"schedulingGroup" in pod["spec"]', "False",
    ),
    "a gang needs one Pod less": (BINDINGS, "groups", "plugins.gang_scheduling:min_count_of", "or 0)", "or 1) - 1"),
    "groups of two namespaces are one": (
        BINDINGS, "groups", "plugins.gang_scheduling:GangScheduling.min_count", "{pod.namespace}/", "default/",
    ),
    "a Pod takes its predecessor's ephemeral volume": (
        BINDINGS, "volumes", "plugins.volumes.claims:claim_is_for", 'reference.get("uid") == pod.uid', 'reference.get("name") == pod.name',
    ),
    "a terminating claim is used": (BINDINGS, "volumes", "plugins.volume_binding:_claim_problem", "if is_terminating(claim):", "if False:"),
    "a Pod is bound before its volumes": (
        BINDINGS, "volumes", "plugins.volumes.writes:VolumeWrites._is_finished", "is_done &= claim is not None and is_bound(claim)", "pass",
    ),
    "a left attachment does not count": (
        VOLUMES, "limits", "plugins.volumes.attachments:spare_count", "used.union(_attached_volumes(node_name, objects))", "used",
    ),
    "the estimate lacks the attachments": (
        VOLUMES, "limits", "plugins.volumes.attachments:AttachCounts._estimate", " - len(_attachments_of(name, self._objects))", "",
    ),
    "a new limit is missed": (VOLUMES, "limits", "plugins.volumes.attachments:AttachCounts._on_csi_node", "self._invalidate_node(", "str("),
    "a volume for an earlier claim is taken": (
        VOLUMES, "reserved", "plugins.volumes.claims:is_pre_bound_to", 'not reference.get("uid") or', "True or",
    ),
    "the volume mode is ignored": (VOLUMES, "reserved", "plugins.volumes.claims:_mode", 'spec.get("volumeMode") or ', ""),
    "claims with other specs share their matches": (
        VOLUMES, "matching", "plugins.volumes.free:FreeVolumes._sizes_by_area", 'claim["spec"])', 'claim["spec"]["resources"])',
    ),
    "two claims get one volume": (VOLUMES, "matching", "plugins.volumes.free:FreeVolumes._match", " if entry not in taken", ""),
    "the largest volume of a capacity is ignored": (
        VOLUMES, "provisioning", "plugins.volumes.claims:largest_volume", 'capacity.get("maximumVolumeSize") or ', "",
    ),
    "a reader shares a writer's disk": (
        VOLUMES, "conflicts", "plugins.volume_restrictions:_images_conflict",
        'mine.get("readOnly") and theirs', 'mine.get("readOnly") or theirs',
    ),
    "a shared claim is reserved only for its first Pod": (
        BINDINGS, "devices", "plugins.devices.writes:_write", "if is_reserved_for(claim, pod.uid):", "if consumers_of(claim):",
    ),
}  # fmt: skip


@pytest.fixture(autouse=True)
def _own_selectors():
    """A compiled selector outlives its engine, and would keep a planted bug from this test or pass it on to others."""
    selectors._compiled.cache_clear()
    yield
    selectors._compiled.cache_clear()


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_noticed(monkeypatch, bug):
    check, theme, *edit = BUGS[bug]
    plant(monkeypatch, *edit, package="scheduler")
    with first_examples(share_of(check)), pytest.raises(AssertionError):
        check(theme)
