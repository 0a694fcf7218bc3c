"""Submit the Pods of a trace to a cluster as they arrive, as a batch system would."""

from collections import Counter
from collections.abc import Sequence

from kubesim.api.errors import ApiError
from kubesim.api.resources import PODS, amounts_of
from kubesim.apiserver.requests import Request, create, delete
from kubesim.cluster.cluster import Cluster
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import SECOND
from kubesim.observe.pod_outcome import PodOutcome, amounts, pod_amounts
from kubesim.types import Object
from kubesim.workload import traces
from kubesim.workload.csv_rows import ROWS_MAX
from kubesim.workload.traces import Stay


class TracePlayer:
    """Creates each Pod on arrival and deletes it when it has finished. One that is preempted or evicted is submitted again."""

    def __init__(self, cluster: Cluster, stays: Sequence[Stay], stop_when_done: bool) -> None:
        if cluster.recorder is None or cluster.config.is_spread:
            raise ValueError("a trace needs record=True and a control plane in one process")
        self._cluster, self._stop_when_done = cluster, stop_when_done
        self._unfinished = {(stay.pod["metadata"]["namespace"], stay.pod["metadata"]["name"]): stay for stay in stays}
        cluster.apply(_prerequisites(stays))
        for pod in {id(stay.pod["spec"]): stay.pod for stay in stays}.values():
            self._send(create("pods", pod["metadata"]["namespace"], pod, dryRun=True))
        cluster.recorder.on_pod_end.append(lambda pod: cluster.kernel.after(0, self._ended, pod))
        traces.replay(cluster.kernel, self._send, stays)

    @property
    def done(self) -> bool:
        """Whether every Pod has finished."""
        return not self._unfinished

    def _send(self, request: Request) -> None:
        request.user = "trace"
        try:
            self._cluster.apiserver.call(request)
        except ApiError as error:
            if request.verb != "delete":  # a preempted Pod is gone already
                raise ValueError(f"the apiserver refuses a Pod of the trace: {error}") from error

    def _ended(self, pod: PodOutcome) -> None:
        stay = self._unfinished.get((pod.namespace, pod.name))
        if stay is None:
            return
        self._send(delete("pods", pod.namespace, pod.name, gracePeriodSeconds=0))
        if not pod.finished and stay.gone_ns is None:
            self._send(create("pods", pod.namespace, stay.pod))
            return
        del self._unfinished[pod.namespace, pod.name]
        if self.done and self._stop_when_done:
            self._cluster.kernel.stop()


def _prerequisites(stays: Sequence[Stay]) -> list[Object]:
    specs = [stay.pod["spec"] for stay in stays if "priorityClassName" in stay.pod["spec"]]
    objects = [
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": value}
        for name, value in {spec["priorityClassName"]: spec["priority"] for spec in specs}.items()
    ]
    for name in dict.fromkeys(stay.pod["metadata"]["namespace"] for stay in stays):
        objects.append({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
        objects.append({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": name}})
    return objects


def saturating(stays: Sequence[Stay], nodes: Sequence[Object], percent: float, seed: int) -> list[Stay]:
    """Return the Pods in random order, repeated as needed and never finishing, until they request ``percent`` of the scarcest resource.

    One percent arrives per second, so the time axis of the results reads as demand.
    """
    capacity: Counter[str] = Counter()
    demand: Counter[str] = Counter()
    pods = [(stay.pod, pod_amounts(stay.pod)) for stay in stays]
    for node in nodes:
        capacity.update(amounts(amounts_of(node["status"]["allocatable"])))
    for _, requests in pods:
        demand.update(requests)
    scarcest = max(capacity, key=lambda name: demand[name] / capacity[name], default=PODS)
    wanted = capacity[scarcest] * percent / 100
    if not 0 < wanted * len(pods) <= ROWS_MAX * demand[scarcest]:
        raise ValueError(f"saturate is {percent:g} %; expected a positive percentage that 1 to {ROWS_MAX:,} of these Pods reach")
    stream, requested = Stream(seed, "trace/saturate"), 0
    drawn: list[Stay] = []
    while requested < wanted:
        if len(drawn) % len(pods) == 0:
            stream.shuffle(pods)
        pod, requests = pods[len(drawn) % len(pods)]
        requested += requests.get(scarcest, 0)
        metadata = {**pod["metadata"], "name": f"{pod['metadata']['name']}-{len(drawn) // len(pods) + 1}", "annotations": {}}
        endless = {**pod, "metadata": metadata, "spec": {**pod["spec"], "restartPolicy": "Always"}}
        drawn.append(Stay(100 * SECOND * requested // capacity[scarcest], None, endless))
    return drawn
