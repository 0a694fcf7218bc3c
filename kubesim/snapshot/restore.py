"""Start a simulated cluster from a ``Snapshot``: load its objects into etcd without admission or validation, and adapt the controllers.

A snapshot is either a dump of a real cluster or a saved simulation; only the latter has a ``revision``. Controllers would at once change
much of a dump, for example by continuing its rollouts. To prevent that, they skip the first reconcile of the *held* objects, whose uids are
in ``Snapshot.held``. Such an object keeps its dumped state until a later change affects it.
"""

from collections.abc import Iterable, Sequence
from hashlib import blake2b
from zlib import crc32

from kubesim._core.store.records import KeyValue, record_of
from kubesim.api.crd.custom_kind import kind_of
from kubesim.api.kinds.contract import Kind
from kubesim.api.meta import controller_of, key_of, name_of, uid_of, with_metadata
from kubesim.api.reading.documents import value_at
from kubesim.apiserver.event_leases import EVENT_TTL_SECONDS
from kubesim.apiserver.frozen import freeze
from kubesim.apiserver.registry import EVENTS, Registry, Resource, custom_prefix
from kubesim.controllers.disruption import DisruptionController
from kubesim.controllers.garbage_collector import GarbageCollector
from kubesim.controllers.manager.contract import Controller
from kubesim.controllers.manager.runner import ControllerManager
from kubesim.etcd.local import LocalEtcd
from kubesim.etcd.requests import Grant
from kubesim.etcd.state import StateDump
from kubesim.kernel.loop import Kernel
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import MINUTE, SECOND, parse_time
from kubesim.snapshot.model import DEFINITIONS, Snapshot
from kubesim.snapshot.replacer import PodReplacer
from kubesim.types import Object

# The controllers that skip held objects: those that create or delete Pods or volumes, or would overwrite what a cloud provider has set.
CONTROLLERS_THAT_SKIP_HELD = frozenset(
    f"{name}-controller"
    for name in (
        "cronjob", "daemonset", "deployment", "device-taint-eviction", "horizontal-pod-autoscaler", "job", "namespace", "node-ipam",
        "pod-garbage-collector", "replicaset", "replicationcontroller", "service-lb", "statefulset", "taint-eviction", "ttl-after-finished",
    )
) | {"csi-provisioner"}  # fmt: skip


def restored_store(
    snapshot: Snapshot, seed: int, start_ns: int, kinds: Iterable[Kind], *, shuffle_ties: bool = False, frozen: bool = False
) -> tuple[Kernel, LocalEtcd]:
    """Return a new kernel (the simulation's event loop) and an etcd that contains the snapshot's objects.

    With ``shuffle_ties``, events of the same time run in random order. With ``frozen``, the stored objects are made read-only.
    """
    kernel = restored_kernel(snapshot, seed, start_ns, shuffle_ties)
    etcd = LocalEtcd(kernel)
    _load_objects(snapshot, etcd, kinds, frozen, start_ns)
    return kernel, etcd


def restored_state(snapshot: Snapshot, start_ns: int, kinds: Iterable[Kind], *, frozen: bool = False) -> StateDump:
    """Return the state with which each member of an etcd cluster starts."""
    etcd = LocalEtcd(Kernel(0, start_ns))
    _load_objects(snapshot, etcd, kinds, frozen, start_ns)
    return etcd.state.dump()


def restored_kernel(snapshot: Snapshot, seed: int, start_ns: int, shuffle_ties: bool) -> Kernel:
    """Return a kernel that does not draw the snapshot's uids again, even if the snapshot came from a simulation with ``seed``.

    The snapshot's objects affect only the shared streams of uids and names, so an unrelated object changes no tie or run time.
    """
    # A saved cluster would otherwise repeat its first random failures each time that it is loaded.
    origin = f"saved/{snapshot.now_ns}" if snapshot.revision else "dump"
    kernel = Kernel(Stream(seed, origin).u64(), start_ns, shuffle_ties)
    uids = "".join(sorted(map(uid_of, snapshot.every_object())))
    kernel.identity_salt = blake2b(uids.encode(), digest_size=8).hexdigest()
    kernel.series.used_uids = frozenset(map(uid_of, snapshot.all("pods")))
    if snapshot.draws:
        kernel.series.seed = seed ^ snapshot.draws["seed_offset"]
        kernel.series.counts.update(snapshot.draws["counts"])
    elif not snapshot.revision:
        kernel.series.counts.update(snapshot.derived(_counts_of_named_pods))
    return kernel


def _counts_of_named_pods(dump: Snapshot) -> dict[str, int]:
    """Let the series of each Pod with a fixed name go on at a number that comes from its uid.

    The dump may be of a simulation that began with a dump too. Counting from 0 would then repeat the uids of the Pod's predecessors.
    """
    return {
        key_of(pod): crc32(uid_of(pod).encode())
        for pod in dump.all("pods")
        if "generateName" not in pod["metadata"] or (controller_of(pod) or {}).get("kind") == "StatefulSet"
    }


def _load_objects(snapshot: Snapshot, etcd: LocalEtcd, kinds: Iterable[Kind], frozen: bool, now_ns: int) -> None:
    """Load the objects into an empty store. A saved cluster keeps its resourceVersions; a dump's are renumbered."""
    is_saved_cluster = snapshot.revision > 0
    registry = Registry(kinds)  # knows the etcd key of each object
    for definition in snapshot.all(DEFINITIONS):
        if name_of(definition) in snapshot.objects:  # a CRD is named after its resource, so this one has objects
            kind = kind_of(definition)
            registry.define(Resource(kind, custom_prefix(kind)), api_versions=())
    # A record is a key with its value and etcd's metadata. ``sub`` is the index of a change within its transaction.
    records: list[KeyValue] = []
    leases: dict[int, int] = {}  # the ids of the etcd leases for Events, by their time to live in minutes
    for name in sorted(snapshot.objects.keys() & registry.by_name.keys()):
        resource = registry.by_name[name]
        for _, obj in sorted(snapshot.objects[name].items()):
            revision = int(obj["metadata"]["resourceVersion"]) if is_saved_cluster else len(records) + 2  # an empty etcd is at revision 1
            obj = with_metadata(obj, resourceVersion=str(revision))
            key = resource.key_of(obj)
            # The Events of a saved cluster expire on time. Those of a dump stay, as the rest of it does.
            lease = _event_lease(obj, key, etcd, leases, now_ns) if name == EVENTS and is_saved_cluster else 0
            value = freeze(obj) if frozen else obj
            records.append(record_of(key, value, create_revision=revision, mod_revision=revision, version=1, lease=lease, sub=0))
    records.sort(key=lambda record: record.mod_revision)
    revision = max(snapshot.revision, records[-1].mod_revision)
    etcd.store.load(records, revision, compact_revision=revision)


def _event_lease(event: Object, key: bytes, etcd: LocalEtcd, leases: dict[int, int], now_ns: int) -> int:
    """Attach an Event's ``key`` to an etcd lease that expires an hour after the Event's last write, and return the lease's id.

    Events that expire in the same minute share a lease. ``leases`` has the ids of those granted so far, by their minutes to live.
    """
    written = value_at(event, "series.lastObservedTime") or event.get("lastTimestamp") or event["metadata"]["creationTimestamp"]
    minutes = max(0, EVENT_TTL_SECONDS * SECOND + parse_time(written) - now_ns) // MINUTE + 1
    if minutes not in leases:
        leases[minutes] = etcd.execute(Grant(ttl_seconds=60 * minutes))
    etcd.leases.by_id[leases[minutes]].keys.append(key)
    return leases[minutes]


def adapt_controllers(snapshot: Snapshot, controllers: Sequence[Controller]) -> list[Controller]:
    """Return the controllers for a restored cluster, adapted to Pods and other objects whose owners are missing or not simulated.

    The garbage collector treats the missing owners as existing, and the disruption controller falls back on the dumped ``expectedPods``. A
    ``PodReplacer`` recreates the Pods of owners that have no simulated controller.
    """
    replacements: list[Controller] = [GarbageCollector(snapshot.absent_owners), DisruptionController(snapshot.expected_pods)]
    by_name = {each.name: each for each in replacements}
    adapted = [by_name.get(each.name, each) for each in controllers]
    if snapshot.replaced_owners:
        adapted.append(PodReplacer(snapshot.replaced_owners, snapshot.absent_owners))
    return adapted


def hold(snapshot: Snapshot, manager: ControllerManager) -> None:
    """Skip the first reconcile of held objects. Controllers are level-based, so they catch up at the first change that concerns one."""
    for worker in manager.workers:
        if snapshot.held and worker.controller.name in CONTROLLERS_THAT_SKIP_HELD:
            objects = snapshot.objects.get(worker.controller.resource, {})
            # This drops the keys of the held objects from the controller's work queue.
            worker.keep_only({key for key, obj in objects.items() if uid_of(obj) not in snapshot.held})
