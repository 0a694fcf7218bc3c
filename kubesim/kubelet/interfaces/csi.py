"""CSI: mounts PersistentVolumeClaims and inline CSI volumes, for all nodes.

The steps are upstream's. The claim must be bound and the volume attached (a VolumeAttachment). It is then staged once per node, and
published once per Pod. The driver's settings (``api/storage_driver.py``) give the duration and any error of these two steps. Volumes
without a driver, such as hostPath, local and NFS, are mounted at once. ``csi_resize.py`` expands file systems.

Upstream: pkg/volume/csi (csi_attacher.go, csi_mounter.go), pkg/kubelet/volumemanager.
"""

from collections.abc import Callable

from kubesim.api.csi import ATTACHMENTS, MIGRATED, CsiVolume, attachment_name, csi_volume, needs_attachment, unique_name
from kubesim.api.meta import key_of, phase_of, uid_of
from kubesim.api.storage_driver import DRIVERS, storage_driver
from kubesim.client.informer import InformerFactory, reads_fields
from kubesim.kernel.loop import Kernel
from kubesim.kubelet.interfaces.csi_in_use import KubeletLookup, VolumesInUse
from kubesim.kubelet.interfaces.csi_resize import VolumeExpander, claim_key
from kubesim.types import Object

CLAIMS, VOLUMES = "persistentvolumeclaims", "persistentvolumes"
SOURCES = ("persistentVolumeClaim", "ephemeral", "csi", *MIGRATED)  # types that may use a CSI driver, including migrated in-tree ones
TERMINAL_PHASES = ("Succeeded", "Failed")
UNATTACHED_SOURCES = ("cephfs", "fc", "glusterfs", "iscsi", "nfs", "rbd", "azureFile")  # in-tree types that need no attachment


def _has_claim(volume: Object) -> bool:
    return "persistentVolumeClaim" in volume or "ephemeral" in volume


class CsiPlugin:
    """The ``VolumePlugin`` that all kubelets of a cluster share. Pass its ``plugins`` as ``KubeletConfig.volume_plugins``.

    ``kernel`` is the simulation's event loop, and ``agents`` looks up a node's simulated kubelet by name. ``factory`` provides the
    informers. In all methods, ``done`` is the callback that makes the kubelet try the mount again; it does not mean success.
    """

    def __init__(self, kernel: Kernel, factory: InformerFactory, agents: KubeletLookup) -> None:
        self._kernel = kernel
        self._factory = factory
        self._agents = agents
        self._expander = VolumeExpander(kernel, factory, agents)
        self._in_use = VolumesInUse(agents)  # which Pods use each volume, for the Nodes' ``status.volumesInUse``
        self._waiters: dict[tuple[str, str], list[Callable[[], None]]] = {}  # (resource, object key) -> what to call on a change
        self._claim_waits: dict[str, dict[tuple[str, str], None]] = {}  # a claim's key -> the keys of _waiters for its volume
        self._staged: dict[str, int] = {}  # the name of a volume's attachment to a node -> when staging is complete
        self._published: dict[tuple[str, str], int] = {}  # (Pod uid, volume name) -> when publishing is complete
        self._started = False

    @property
    def plugins(self) -> dict[str, "CsiPlugin"]:
        """This plugin under the name of each volume source that it handles."""
        return dict.fromkeys((*SOURCES, *UNATTACHED_SOURCES), self)

    def set_up(self, pod: Object, volume: Object, node_name: str, done: Callable[[], None]) -> str:
        """Try to mount a volume, and return "" if it is mounted.

        Otherwise return the driver's error message, or a phrase that completes "The Pod waits for ...". In both cases, ``done()`` is
        called once when it is worth trying again.
        """
        self._start_informers()
        resolved = self._resolve_attached(pod, volume, node_name, done)
        if isinstance(resolved, str):
            return resolved
        return self._mount(pod, volume, node_name, resolved, done)

    def adopt(self, pod: Object, volume: Object, node_name: str) -> None:
        """Record a volume that a running Pod has mounted already, so that it is released when the Pod ends."""
        self._start_informers()
        resolved = self._resolve_volume(pod, volume, done=lambda: None)  # there is no mount to retry
        uid = pod["metadata"]["uid"]
        if isinstance(resolved, CsiVolume):
            self._in_use.add_user(node_name, unique_name(resolved), uid, is_adopted=True)
            self._staged[attachment_name(resolved, node_name)] = self._published[uid, volume["name"]] = self._kernel.now_ns
            self._expander.add_mount(pod, volume, node_name)

    def on_reachability(self, node_name: str) -> None:
        """Handle a node that has stopped or started."""
        self._expander.resume(node_name)

    def volumes_in_use(self, node_name: str) -> list[str]:
        """The unique names of the volumes that a node's Pods use, sorted."""
        return self._in_use.of(node_name)

    def _resolve_volume(self, pod: Object, volume: Object, done: Callable[[], None]) -> CsiVolume | str | None:
        """Return the CSI volume behind a Pod's volume, None if it needs no driver, or a message that says what is missing."""
        name = volume["name"]
        spec: Object = volume
        if _has_claim(volume):
            key = claim_key(pod, volume)
            claim_name = key.partition("/")[2]
            claim = self._factory.informer(CLAIMS).objects.get(key)
            if claim is None or phase_of(claim) != "Bound":
                return self._retry_on_change(CLAIMS, key, done, f'its volume "{name}": the claim "{claim_name}" is not bound')
            volume_name = claim["spec"]["volumeName"]
            persistent_volume = self._factory.informer(VOLUMES).objects.get(volume_name)
            if persistent_volume is None:
                self._note_claim_wait(key, VOLUMES, volume_name)
                return self._retry_on_change(VOLUMES, volume_name, done, f'its volume "{name}": the volume {volume_name} does not exist')
            spec = persistent_volume["spec"]
        return csi_volume(spec)

    def _resolve_attached(self, pod: Object, volume: Object, node_name: str, done: Callable[[], None]) -> CsiVolume | str | None:
        """Like ``_resolve_volume``, but the volume must also be attached to the node."""
        resolved = self._resolve_volume(pod, volume, done)
        name = volume["name"]
        if not isinstance(resolved, CsiVolume) or not needs_attachment(self._factory.informer(DRIVERS).objects.get(resolved.driver)):
            return resolved
        attachment_key = attachment_name(resolved, node_name)
        attachment = self._factory.informer(ATTACHMENTS).objects.get(attachment_key)
        if attachment is None or not (attachment.get("status") or {}).get("attached"):
            if _has_claim(volume):
                self._note_claim_wait(claim_key(pod, volume), ATTACHMENTS, attachment_key)
            return self._retry_on_change(ATTACHMENTS, attachment_key, done, f'its volume "{name}" to be attached to {node_name}')
        return resolved

    def _mount(self, pod: Object, volume: Object, node_name: str, resolved: CsiVolume | None, done: Callable[[], None]) -> str:
        """Stage and publish the volume. The result and ``done`` have the same meaning as in ``set_up``."""
        if resolved is None or self._has_missed_removal(pod, node_name):
            return ""
        now_ns = self._kernel.now_ns
        uid = pod["metadata"]["uid"]
        key = (uid, volume["name"])
        driver = storage_driver(self._factory.informer(DRIVERS).objects.get(resolved.driver))
        for operation, step in (("stage", "MountDevice"), ("publish", "SetUp")):
            if operation in driver.errors and key not in self._published:
                error = f"rpc error: code = Internal desc = {driver.errors[operation]}"
                message = f'MountVolume.{step} failed for volume "{resolved.handle}" : {error}'
                return self._retry_on_change(DRIVERS, resolved.driver, done, message)
        if key not in self._published:
            self._in_use.add_user(node_name, unique_name(resolved), uid)
        staged_ns = self._staged.setdefault(attachment_name(resolved, node_name), now_ns + driver.times_ns["stage"])
        due_ns = self._published.setdefault(key, max(staged_ns, now_ns) + driver.times_ns["publish"])
        if due_ns <= now_ns:
            self._expander.add_mount(pod, volume, node_name)
            return ""
        self._kernel.at(due_ns, done)
        return f'its volume "{volume["name"]}" to be mounted'

    def _has_missed_removal(self, pod: Object, node_name: str) -> bool:
        """Whether a Pod was removed while its kubelet was away. No later event would release a volume that is recorded for it now."""
        agent = self._agents(node_name)
        if agent is None:
            return False
        if agent.connected:  # after a reboot, a Pod that is gone is set up once more before it is torn down
            worker = agent.workers.get(uid_of(pod))
            return worker is not None and worker.state.gone
        stored = self._factory.informer("pods").objects.get(key_of(pod))
        return stored is None or uid_of(stored) != uid_of(pod)

    def _retry_on_change(self, resource: str, key: str, done: Callable[[], None], message: str) -> str:
        """Arrange for ``done()`` to be called when an object changes, and return ``message``."""
        self._waiters.setdefault((resource, key), []).append(done)
        return message

    def _note_claim_wait(self, claim: str, resource: str, key: str) -> None:
        """Record that Pods wait for an object on behalf of a claim, so that they try again if the claim is deleted."""
        self._claim_waits.setdefault(claim, {})[resource, key] = None

    def _start_informers(self) -> None:
        """Start the watches of claims, volumes, attachments and drivers, which a cluster without volumes never needs."""
        if self._started:
            return
        self._started = True
        for resource in (CLAIMS, VOLUMES, ATTACHMENTS, DRIVERS):
            informer = self._factory.informer(resource)
            informer.add_keyed_handler(self._handler(resource))
            informer.start()
        self._factory.informer("pods").add_handler(self._on_pod)

    def _handler(self, resource: str) -> Callable[[str, Object | None, Object | None], None]:
        """Return an informer handler that calls the retry callbacks which wait for a changed object of ``resource``."""

        def on_change(key: str, old: Object | None, new: Object | None) -> None:
            if resource == ATTACHMENTS and new is None and old is not None:
                # The volume was detached from the node, so the next mount there must stage it again.
                self._staged.pop(key, None)
            changed = [(resource, key)]
            if resource == DRIVERS and not needs_attachment(new):  # no attachment will come for the Pods that wait for one
                changed += [each for each in self._waiters if each[0] == ATTACHMENTS]
            if resource == CLAIMS and old is not None and (new is None or uid_of(new) != uid_of(old)):
                # A later claim of that name has another volume, so a Pod must not go on waiting for the former one.
                changed += self._claim_waits.pop(key, ())
            for each in changed:
                for done in self._waiters.pop(each, ()):
                    done()

        return on_change

    @reads_fields("status.phase")
    def _on_pod(self, old: Object | None, new: Object | None) -> None:
        """Release the volumes of a Pod that has finished or was deleted."""
        if old is None or not self._published or (new is not None and phase_of(new) not in TERMINAL_PHASES):
            return
        uid, volumes = old["metadata"]["uid"], old["spec"].get("volumes") or ()
        if any((uid, volume["name"]) in self._published for volume in volumes):
            self._expander.remove_pod(old)
            self._in_use.remove_pod(old["spec"]["nodeName"], uid)
            for volume in volumes:
                self._published.pop((uid, volume["name"]), None)
