"""Starts a Pod in the simulated kubelet: creates the sandbox, and then pulls, creates and starts each container.

Each Pod has a worker, which drives the Pod's state machine. The state machine requests a start with a SYNC_POD call, and ``sync_pod``
carries it out. Consecutive steps that need no image pull are computed in advance and share one timer. Each timer remembers the worker's
``sync_id``, and does nothing if that has changed, which means that the start was aborted or superseded.

Progress goes back to the state machine through ``worker.handle``, as the event (SYNC, is finished, Pod IP or None, results, sandbox error).
Each result is a ``StartResult``: (container index, time_ns, container ID, image ID, ready delay, error reason, message, retry time).
A failure has empty IDs and None as its ready delay. A success has an empty reason, and the message for its Pulled Event.

``worker.behaviour`` has the user's settings for how the simulated containers act, and its ``is_default`` means that there are none. In a
container's parsed spec, ``env_refs`` are the ConfigMaps and Secrets that its environment needs, and ``command`` is set if the shell
can run its command.

Upstream: pkg/kubelet/kuberuntime (SyncPod, startContainer), images/image_manager.go.
"""

from functools import partial
from typing import Any

from kubesim.kernel.time import MILLISECOND, SECOND, format_duration
from kubesim.kubelet import resizing
from kubesim.kubelet.container_config import sub_path_error
from kubesim.kubelet.facts import INIT
from kubesim.kubelet.models.default import has_default_method
from kubesim.kubelet.pod_state import (
    NEVER_NS,
    RETRY,
    SYNC,
    Call,
    Run,
    StartResult,
)
from kubesim.kubelet.worker import mounting, output, running, scripts
from kubesim.kubelet.worker.context import PodContext

INVALID_NAME, NEVER_PULLED, NOT_CONFIGURED = "InvalidImageName", "ErrImageNeverPull", "CreateContainerConfigError"
CREATED, STARTED = ("Normal", "Created", "Container created"), ("Normal", "Started", "Container started")
CONFIG_RETRY_NS = 10 * SECOND  # the retry interval after CreateContainerConfigError
NO_RETRY_TIME = 0  # in a result whose retry time is not read: a success, or a failed pull, which has its own back-off


def sync_pod(worker: PodContext, call: Call) -> None:
    """Create the sandbox if needed, then start the containers whose indexes the call lists."""
    _, needs_sandbox, indexes = call
    worker.sync_id += 1
    node = worker.node
    now_ns = node.kernel.now_ns
    if not needs_sandbox:
        _start_from(worker, ip=None, indexes=indexes, position=0, time_ns=now_ns, results=[])
        return
    ip, error, duration_ns = node.runtime.run_pod_sandbox(worker.uid, worker.state.parsed.host_network)
    if error:
        node.kernel.after(duration_ns, _sandbox_failed, worker, worker.sync_id, error)
    else:
        _start_from(worker, ip, indexes, position=0, time_ns=now_ns + duration_ns, results=[])


def _sandbox_failed(worker: PodContext, sync_id: int, error: str) -> None:
    if sync_id == worker.sync_id and worker.node.alive:
        worker.handle((SYNC, True, None, (), error))  # finished, with no IP and no results


def _start_from(
    worker: PodContext, ip: str | None, indexes: tuple[int, ...], position: int, time_ns: int, results: list[StartResult]
) -> None:
    """Start the containers ``indexes[position:]``, the first at ``time_ns``.

    The steps are computed in advance, and reported in one event at their end. An image pull cannot be computed in advance, because it
    queues behind other pulls. So the function sets a timer for the start of the pull, and continues from there.
    """
    node, containers = worker.node, worker.state.parsed.containers
    now_ns = node.kernel.now_ns
    while position < len(indexes):
        container = containers[indexes[position]]
        image = container.image
        index = container.index
        if container.env_refs and not node.kubelets.caches_synced(container.env_refs):
            schedule_resume = partial(node.kernel.at, time_ns, _resume, worker, worker.sync_id, ip, indexes, position, results)
            node.kubelets.factory.when_synced(schedule_resume)  # waits for the informer caches to sync
            return
        has_image = node.images.has_image(image, time_ns)
        failure = _config_error(worker, container, has_image) if container.creation_can_fail else None
        if failure:
            results.append((index, time_ns, "", "", None, *failure))  # a failure has no container ID, image ID or ready delay
            position += 1
            continue
        if not has_image or container.pull_policy == "Always":
            if time_ns > now_ns:
                node.kernel.at(time_ns, _resume, worker, worker.sync_id, ip, indexes, position, results)
                return
            worker.record("Normal", "Pulling", f'Pulling image "{image}"', index)
            error, size_bytes, waited_ns, duration_ns = node.pull(image, worker.behaviour.of(container.name).pull_error)
            time_ns = now_ns + waited_ns + duration_ns
            if error:
                text = f'failed to pull and unpack image "{image}": {error}'
                results.append((index, time_ns, "", "", None, "ErrImagePull", text, NO_RETRY_TIME))
                position += 1
                continue
            message = _pulled_message(image, duration_ns, waited_ns, size_bytes)
        else:
            message = container.image_present_message
        attempt = worker.state.containers[index].attempt + 1
        container_id, reason, error, duration_ns = node.runtime.start_container(worker.uid, worker.pod, container, attempt)
        time_ns += duration_ns
        if error:
            results.append((index, time_ns, "", "", None, reason, error, time_ns + CONFIG_RETRY_NS))
        else:
            ready_delay_ns = 0  # ``_with_ready_delays`` sets it when the container has started
            results.append((index, time_ns, container_id, node.images.image_ref(image), ready_delay_ns, "", message, NO_RETRY_TIME))
        position += 1
    node.kernel.at(time_ns, _finish, worker, worker.sync_id, ip, results)


def _resume(worker: PodContext, sync_id: int, ip: str | None, indexes: tuple[int, ...], position: int, results: list[StartResult]) -> None:
    """Report the results so far, and continue starting containers at ``position``."""
    if sync_id == worker.sync_id and worker.node.alive:
        if results:
            worker.handle((SYNC, False, ip, _with_ready_delays(worker, results), ""))  # not finished yet
            _after_start(worker, results)
            if sync_id != worker.sync_id:
                return
            ip = None  # the IP is reported only once
        _start_from(worker, ip, indexes, position, worker.node.kernel.now_ns, [])


def _finish(worker: PodContext, sync_id: int, ip: str | None, results: list[StartResult]) -> None:
    """Report the end of the start."""
    if sync_id == worker.sync_id and worker.node.alive:
        if not worker.behaviour.is_default:
            results = _with_ready_delays(worker, results)
        worker.handle((SYNC, True, ip, results, ""))  # finished, with no sandbox error
        _after_start(worker, results)


def _with_ready_delays(worker: PodContext, results: list[StartResult]) -> list[StartResult]:
    """Give each result its container's ``ready-after``, which may have changed while the image was pulled."""
    containers = worker.state.parsed.containers
    return [
        (index, time_ns, container_id, image_id, worker.behaviour.of(containers[index].name).ready_after_ns, reason, message, retry_ns)
        for index, time_ns, container_id, image_id, _, reason, message, retry_ns in results
    ]


def _config_error(worker: PodContext, container: Any, has_image: bool) -> tuple[str, str, int] | None:
    """Why a container cannot be created, as (reason, message, retry time); None if it can."""
    if container.image_error:
        text = f'couldn\'t parse image name "{container.image}": {container.image_error}'
        return INVALID_NAME, f'Failed to apply default image tag "{container.image}": {text}', NEVER_NS
    if container.pull_policy == "Never" and not has_image:
        return NEVER_PULLED, f'Container image "{container.image}" is not present with pull policy of Never', NEVER_NS
    if container.config_error:
        return NOT_CONFIGURED, container.config_error, NEVER_NS
    missing = mounting.missing_objects(worker, container.env_refs)
    message = missing[0].message if missing else _sub_path_error(worker, container)
    return (NOT_CONFIGURED, message, NEVER_NS) if message else None


def _sub_path_error(worker: PodContext, container: Any) -> str:
    if not container.has_sub_path_expr:
        return ""
    now_ns = worker.node.kernel.now_ns
    return sub_path_error(container.spec, output.variables_of(worker, container.spec, Run(now_ns, now_ns)))


def retry_sub_paths(worker: PodContext) -> None:
    """Retry the containers that could not be created and have a ``subPathExpr``, since the Pod's labels or annotations have changed."""
    for container in worker.state.containers:
        if container.parsed.has_sub_path_expr and container.history is not None and container.history.reason == NOT_CONFIGURED:
            _retry(worker, container.parsed.index, worker.node.kernel.now_ns)


def _retry_when_available(worker: PodContext, container: Any, reason: str) -> None:
    """Retry a container once the image or object that it lacks exists, which may be the case already."""
    node, since_ns = worker.node, worker.node.kernel.now_ns

    def retry() -> None:
        passed_ns = node.kernel.now_ns - since_ns
        intervals = max(-(-passed_ns // CONFIG_RETRY_NS), 1)  # rounded up, to the next periodic retry
        _retry(worker, container.index, since_ns + intervals * CONFIG_RETRY_NS)

    if reason == NEVER_PULLED:
        node.await_image(container.image, lambda: _retry(worker, container.index, node.kernel.now_ns))
    elif missing := mounting.missing_objects(worker, container.env_refs):
        node.kubelets.await_object(missing[0], retry)
    elif not container.config_error and not _sub_path_error(worker, container):
        retry()


def _retry(worker: PodContext, index: int, time_ns: int) -> None:
    if worker.node.alive:
        worker.handle((RETRY, index, time_ns))


def _after_start(worker: PodContext, results: list[StartResult]) -> None:
    """Record the Events of the start attempts, and schedule what the started containers do next."""
    for result in results:
        index, time_ns, _, _, _, reason, message, _ = result
        if reason:
            _record_failure(worker, index, reason, message)
            if reason in (NEVER_PULLED, NOT_CONFIGURED):
                _retry_when_available(worker, worker.state.parsed.containers[index], reason)
            continue
        container = worker.state.containers[index]
        if worker.state.resizes:
            resizing.apply_at_start(worker, container.parsed.name)
        if container.parsed.env_refs:
            output.keep_inputs(worker, container)
        if container.parsed.command is not None:
            container.command_run = scripts.run_command(worker, container, container.parsed.command)
        if worker.node.connected:
            worker.node.recorder.events(worker.pod, container.parsed.field_path, ("Normal", "Pulled", message), CREATED, STARTED)
        keeps_running = container.parsed.restart == "Always"
        has_default_run = has_default_method(worker.node.model, "run")
        is_unscripted = worker.behaviour.is_default and has_default_run and worker.node.kubelets.application is None
        # In the common case it runs forever, so there is nothing to schedule.
        if not (is_unscripted and keeps_running and container.parsed.kind != INIT and container.parsed.command is None):
            running.run_container(worker, index, container.attempt, time_ns, keeps_running)
        else:
            container.planned_exit = None
        if container.parsed.has_post_start:
            running.run_post_start(worker, container)


def _record_failure(worker: PodContext, index: int, reason: str, message: str) -> None:
    image = worker.state.parsed.containers[index].image
    if reason == "ErrImagePull":
        worker.record("Warning", "Failed", f'Failed to pull image "{image}": {message}', index)
        worker.record("Warning", "Failed", "Error: ErrImagePull", index)
    elif reason in (INVALID_NAME, NEVER_PULLED):
        worker.record("Warning", "InspectFailed" if reason == INVALID_NAME else reason, message, index)
        worker.record("Warning", "Failed", f"Error: {reason}", index)
    else:
        worker.record("Warning", "Failed", f"Error: {message}", index)


def _pulled_message(image: str, duration_ns: int, waited_ns: int, size_bytes: int) -> str:
    took = _format_milliseconds(duration_ns // MILLISECOND)
    total = _format_milliseconds((waited_ns + duration_ns) // MILLISECOND) if waited_ns else took
    return f'Successfully pulled image "{image}" in {took} ({total} including waiting). Image size: {size_bytes} bytes.'


def _format_milliseconds(milliseconds: int) -> str:
    """Format a duration as Go does, with a fast path below a minute."""
    if not 0 < milliseconds < 60_000:
        return format_duration(milliseconds * MILLISECOND)
    return f"{milliseconds}ms" if milliseconds < 1000 else f"{milliseconds / 1000:g}s"
