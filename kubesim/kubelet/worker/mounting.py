"""Mount a Pod's volumes, waiting for what they refer to. Upstream: pkg/kubelet/volumemanager."""

from functools import partial
from typing import Any

from kubesim.kernel.loop import PRIORITY_STANDING
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.kubelet.interfaces.volumes import Missing, missing_of, unserved_reason
from kubesim.kubelet.pod_state import (
    VOLUMES,
    Call,
)
from kubesim.kubelet.worker.context import PodContext
from kubesim.types import Object

MOUNT_RETRY_FIRST_NS = 500 * MILLISECOND
MOUNT_RETRY_NS_MAX = 122 * SECOND
MOUNT_TIMEOUT_NS = 123 * SECOND


def missing_objects(worker: PodContext, needs: Any) -> list[Missing]:
    """The ConfigMaps and Secrets among ``needs`` that do not exist."""
    return missing_of(needs, worker.namespace, worker.node.kubelets.caches(needs)) if needs else []


def mount(worker: PodContext, call: Call) -> None:
    """Mount the Pod's volumes. A missing dependency is reported once, and awaited."""
    if not worker.node.kubelets.knows(worker.state.facts.volume_needs):
        worker.node.kubelets.factory.when_synced(partial(mount, worker, call))
        return
    _try_mount(worker, worker.node.kernel.now_ns)
    unserved = [volume["name"] for volume in worker.state.facts.unserved]
    if worker.waits and unserved:
        worker.node.kernel.after(MOUNT_TIMEOUT_NS, _mount_timed_out, worker, unserved, priority=PRIORITY_STANDING)


def _try_mount(worker: PodContext, since_ns: int) -> None:
    if worker.state.mounted or worker.state.closing or not worker.node.alive:
        return
    facts = worker.state.facts
    missing = missing_objects(worker, facts.volume_needs)
    for each in missing:
        worker.node.kubelets.await_object(each, lambda: _mount_again(worker, since_ns))
    before = worker.waits
    worker.waits = (*(each.message for each in missing), *_set_up(worker, facts.unserved, since_ns))
    if not worker.waits:
        worker.handle((VOLUMES,))
        return
    for reason in worker.waits:
        if reason.startswith("MountVolume") and reason not in before:
            worker.record("Warning", "FailedMount", reason)


def _set_up(worker: PodContext, volumes: tuple[Object, ...], since_ns: int) -> list[str]:
    """Call each volume's plugin, and return what they wait for. A volume without a plugin waits for ever."""
    reasons = []
    for volume in volumes:
        plugins = worker.node.kubelets.config.volume_plugins
        plugin = next((plugins[source] for source in volume if source in plugins), None)
        if plugin is None:
            reasons.append(unserved_reason(volume, worker.namespace))
        elif reason := plugin.set_up(worker.pod, volume, worker.node.name, lambda: _try_mount(worker, since_ns)):
            reasons.append(reason)
    return reasons


def _mount_again(worker: PodContext, since_ns: int) -> None:
    """A missing object has appeared. Retry when upstream would: its attempts are 0.5 s, 1 s, 2 s and up to 122 s apart."""
    kernel = worker.node.kernel
    try_ns, wait_ns = since_ns, MOUNT_RETRY_FIRST_NS
    while try_ns < kernel.now_ns:
        try_ns += wait_ns
        wait_ns = min(2 * wait_ns, MOUNT_RETRY_NS_MAX)
    kernel.at(try_ns, _try_mount, worker, since_ns)


def _mount_timed_out(worker: PodContext, names: list[str]) -> None:
    if worker.node.alive and not worker.state.mounted and not worker.state.closing:
        volumes = " ".join(names)
        why = "unattached volumes=[], failed to process volumes=[]: timed out waiting for the condition"
        worker.record("Warning", "FailedMount", f"Unable to attach or mount volumes: unmounted volumes=[{volumes}], {why}")
