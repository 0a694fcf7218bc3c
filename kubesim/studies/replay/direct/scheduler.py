"""The scheduler of a direct replay: the cluster's loop, fed by ``DirectPods`` in place of informers and writing to it."""

from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache
from typing import Any

from kubesim._core.replay.attempts import DirectPods
from kubesim._core.replay.infos import Infos
from kubesim._core.replay.publisher import DirectPublisher
from kubesim._core.replay.watcher import Watcher
from kubesim.api.errors import ApiError, not_found
from kubesim.api.gpus import devices_annotation
from kubesim.apiserver.requests import Request, create
from kubesim.cluster.config import ClusterConfig
from kubesim.kernel.loop import Kernel
from kubesim.results.attempts import cause
from kubesim.scheduler import ASSIGNED_POD_ADD, ASSIGNED_POD_DELETE, POD_ADD, GangScheduling, PodInfo, SchedulerConfig
from kubesim.scheduler.loop import SchedulingLoop
from kubesim.studies.replay.trace_pods import TracePods, prerequisites, status_of
from kubesim.types import Object
from kubesim.workload.traces.reading import Trace

MESSAGES_CACHED = 4096


class DirectScheduler(SchedulingLoop):
    """Pods get their objects only if a plugin may read them. ``wait_reasons`` numbers the causes of failures."""

    def __init__(self, kernel: Kernel, config: ClusterConfig, store: DirectPods, trace: Trace, pods: TracePods) -> None:
        assert config.scheduler is not None
        self.wait_reasons: dict[str, int] = {"": 0}
        publisher = DirectPublisher(store, lru_cache(MESSAGES_CACHED)(self._wait_reason))
        scheduler = _without_gang_plugin(config.scheduler)
        super().__init__(kernel, self, publisher, scheduler, plugins=config.scheduler_plugins, has_whole_gangs=True)
        publisher.gpus = self.engine.table.gpus
        self._store, self._trace, self._pods = store, trace, pods
        self.has_custom_plugins = any(framework.custom for framework in self.engine.frameworks.values())
        shows_objects = self.has_custom_plugins or trace.objects is not None
        self._specs = [] if trace.objects is None else _admitted_specs(trace)
        extended = sorted(range(2, len(trace.resources)), key=trace.resources.__getitem__)
        columns = [(index, self.engine.table.column(trace.resources[index])) for index in (0, 1, *extended)]
        infos = None if trace.objects is not None else Infos(trace, columns, lambda pod: self.engine.memo.info(pods.shown(pod, "")), pods)
        self.watcher = Watcher(self, infos, (POD_ADD, ASSIGNED_POD_ADD, ASSIGNED_POD_DELETE), shows_objects)
        if not any("preEnqueue" in plugin.extends for plugin in config.scheduler_plugins):
            self.queue.gate = None  # no Pod has scheduling gates
        for name in dict.fromkeys(template.namespace for template in trace.templates) if self._specs else ():  # for namespaceSelector
            self.engine.set_object("namespaces", {"metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}}})

    def _wait_reason(self, message: str) -> int:
        return self.wait_reasons.setdefault(cause(message), len(self.wait_reasons))

    # ---- what the watcher leaves to this class -------------------------------------------------------------------------------

    def info_of_object(self, pod: int, uid: str) -> PodInfo:
        """Return the record of a new Pod that was given as an object."""
        return self.engine.memo.info({**self._pods.shown(pod, uid), "spec": self._specs[pod]})

    def show_bound(self, info: PodInfo) -> None:
        """Put a Pod's node and its GPUs into its object."""
        obj = info.obj
        gpus = devices_annotation(info.gpus[0]) if info.gpus else {}
        metadata = {**obj["metadata"], "annotations": {**obj["metadata"].get("annotations", {}), **gpus}}
        info.obj = {**obj, "metadata": metadata, "spec": {**obj["spec"], "nodeName": info.node_name}}

    def show_started(self, info: PodInfo) -> None:
        """Put a Pod's start into its object."""
        info.obj = {**info.obj, "status": status_of(info.started)}

    # ---- the requests of binding cycles --------------------------------------------------------------------------------------

    def send(self, request: Request, done: Callable[[Any], Any] | None = None) -> None:
        """Carry out a request of a binding cycle: the binding, or the nomination of a Pod that waits at Permit."""
        assert request.obj is not None
        metadata = request.obj["metadata"]
        if request.subresource == "status":
            self._store.write_status(self._store.attempt(metadata["uid"]), None, request.obj["status"]["nominatedNodeName"])
            return
        info = self.engine.cache.get(metadata["uid"])
        assert info is not None and done is not None
        done({} if self.publisher.bind_at_once(info) else not_found("pods", request.name))


def _without_gang_plugin(config: SchedulerConfig) -> SchedulerConfig:
    """A gang's Pods are created together here, so its cycle needs neither PodGroups nor the plugin's gate."""
    kept = [replace(each, plugins=tuple(one for one in each.plugins if one.name != GangScheduling.name)) for each in config.profiles]
    return replace(config, profiles=tuple(kept))


def _admitted_specs(trace: Trace) -> list[Object]:
    """The spec of each Pod that was given as an object, as an apiserver would store it. Raises ValueError if it would not."""
    from kubesim.cluster.cluster import Cluster  # slow to import

    cluster = Cluster(nodes=0, record=False)
    cluster.apply(prerequisites(trace))
    known: dict[tuple[int, int], Object] = {}
    keys = [(id(obj["spec"]), template) for obj, template in zip(trace.objects or (), trace.template_P.tolist())]
    for key, obj in zip(keys, trace.objects or ()):
        try:
            if key not in known:
                known[key] = cluster.apiserver.call(create("pods", obj["metadata"]["namespace"], obj, dryRun=True))["spec"]
        except ApiError as error:
            raise ValueError(f"the apiserver refuses a Pod of the trace: {error}") from error
    return [known[key] for key in keys]
