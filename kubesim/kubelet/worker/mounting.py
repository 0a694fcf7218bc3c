"""Mount a Pod's volumes in the simulated kubelet, waiting for the ConfigMaps, Secrets and volume plugins that they depend on.

Each Pod has a state machine (``pod_state``) and a *worker*, which carries out the calls that the state machine requests. ``mount`` handles
the MOUNT call, and sends the VOLUMES event back once everything is mounted. Until then, ``worker.mount_wait_messages`` has a message for
each thing that is still missing. ``worker.state.parsed`` is the parsed Pod spec.

Upstream: pkg/kubelet/volumemanager.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from kubesim.kernel.loop import PRIORITY_BACKGROUND
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.kubelet.interfaces.volumes import MissingObject, find_missing_objects, no_plugin_message
from kubesim.kubelet.pod_state import (
    VOLUMES,
    Call,
)
from kubesim.kubelet.worker.context import PodContext
from kubesim.types import Object

MOUNT_RETRY_FIRST_NS = 500 * MILLISECOND
MOUNT_RETRY_NS_MAX = 122 * SECOND
MOUNT_TIMEOUT_NS = 123 * SECOND


def missing_objects(worker: PodContext, refs: Any) -> list[MissingObject]:
    """Return the ConfigMaps and Secrets among ``refs`` that do not exist or lack a required key.

    ``refs`` are a Pod's references to such objects. They are looked up in the informer caches that all kubelets share.
    """
    return find_missing_objects(refs, worker.namespace, worker.node.kubelets.caches(refs)) if refs else []


def mount(worker: PodContext, call: Call) -> None:
    """Start mounting the Pod's volumes. A missing dependency is reported in one Event, and the mount is retried when it appears."""
    if not worker.node.kubelets.caches_synced(worker.state.parsed.volume_refs):
        worker.node.kubelets.factory.when_synced(partial(mount, worker, call))
        return
    _try_mount(worker, worker.node.kernel.now_ns)
    plugin_volumes = [volume["name"] for volume in worker.state.parsed.plugin_volumes]
    if worker.mount_wait_messages and plugin_volumes:
        # A background timer, so that a Pod that is stuck does not keep the cluster from being idle.
        worker.node.kernel.after(MOUNT_TIMEOUT_NS, _mount_timed_out, worker, plugin_volumes, priority=PRIORITY_BACKGROUND)


def _try_mount(worker: PodContext, since_ns: int) -> None:
    """Make one attempt to mount all volumes. ``since_ns`` is the time of the first attempt."""
    if worker.state.mounted or worker.state.terminating or not worker.node.alive:
        return
    worker.mount_attempts += 1
    retry = partial(_retry_mount, worker, since_ns, worker.mount_attempts)
    parsed = worker.state.parsed
    missing = missing_objects(worker, parsed.volume_refs)
    for each in missing:
        worker.node.kubelets.await_object(each, partial(_schedule_mount_retry, worker, since_ns, retry))
    previous_messages = worker.mount_wait_messages
    worker.mount_wait_messages = (*(each.message for each in missing), *_set_up_plugin_volumes(worker, parsed.plugin_volumes, retry))
    if not worker.mount_wait_messages:
        worker.handle((VOLUMES,))
        return
    for message in worker.mount_wait_messages:
        # Record an Event for each new failure. Other messages only describe a wait.
        if message.startswith("MountVolume") and message not in previous_messages:
            worker.record("Warning", "FailedMount", message)


def _retry_mount(worker: PodContext, since_ns: int, attempt: int) -> None:
    """Try again, unless a later attempt has been made.

    Each attempt waits anew for everything that is missing. If earlier attempts were retried too, their number would multiply.
    """
    if attempt == worker.mount_attempts:
        _try_mount(worker, since_ns)


def _set_up_plugin_volumes(worker: PodContext, volumes: tuple[Object, ...], retry: Callable[[], None]) -> list[str]:
    """Call each volume's plugin, and return a message for each volume that is not mounted. A volume without a plugin is never mounted."""
    messages = []
    for volume in volumes:
        plugins = worker.node.kubelets.config.volume_plugins
        plugin = next((plugins[source] for source in volume if source in plugins), None)
        if plugin is None:
            messages.append(no_plugin_message(volume, worker.namespace))
        elif message := plugin.set_up(worker.pod, volume, worker.node.name, retry):
            messages.append(message)
    return messages


def _schedule_mount_retry(worker: PodContext, since_ns: int, retry: Callable[[], None]) -> None:
    """Retry after a missing object has appeared, at the time when upstream would: its delay doubles from 0.5 s to 122 s."""
    kernel = worker.node.kernel
    try_ns, wait_ns = since_ns, MOUNT_RETRY_FIRST_NS
    while try_ns < kernel.now_ns:
        try_ns += wait_ns
        wait_ns = min(2 * wait_ns, MOUNT_RETRY_NS_MAX)
    kernel.at(try_ns, retry)


def _mount_timed_out(worker: PodContext, names: list[str]) -> None:
    if worker.node.alive and not worker.state.mounted and not worker.state.terminating:
        volumes = " ".join(names)
        why = "unattached volumes=[], failed to process volumes=[]: timed out waiting for the condition"
        worker.record("Warning", "FailedMount", f"Unable to attach or mount volumes: unmounted volumes=[{volumes}], {why}")
