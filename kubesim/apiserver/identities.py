"""Draw the names and uids of new objects.

A Pod's name and uid decide what happens to it, such as how long it runs and whether a scale-down deletes it. So no other object may change
them. They come from a stream of the Pod's *series*, which is its namespace with its name or ``generateName``, and of its number in that
series. The same holds for the generated name of an object that Pods may be named after. All other objects share two streams.
"""

from kubesim.api.meta import SCHEDULED_AT_ANNOTATION, annotations_of
from kubesim.apiserver.metadata import GENERATED_BASE_SIZE_MAX
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.storage import Storage
from kubesim.kernel.rng import keyed_stream
from kubesim.types import Object

JOBS = "jobs.batch"
NAMES_PODS = frozenset(
    ("namespaces", "replicationcontrollers", "replicasets.apps", "deployments.apps", "statefulsets.apps", "daemonsets.apps")
) | {JOBS, "cronjobs.batch"}
SWEEP_SIZE_MIN = 16
CONCURRENT_CREATES_MAX = 1000  # of one series; a controller sends at most 500


class Identities:
    """One apiserver's source of names and uids."""

    def __init__(self, storage: Storage) -> None:
        kernel = storage.kernel
        self._storage = storage
        self._series = kernel.series
        self.name_stream = kernel.identity_rng(f"{storage.name}/generated-name")
        self._sweep_size = SWEEP_SIZE_MIN

    def draw(self, resource: Resource, request: Request, metadata: Object) -> tuple[str, str]:
        """Return the name and the uid of a new object with this metadata."""
        name = metadata.get("name")
        prefix = "" if name else metadata.get("generateName") or ""
        if resource.name == "pods" and not request.options.get("dryRun"):
            return self._next_pod(request.namespace, name, prefix, metadata)
        uid = self._storage.uid_stream.uuid()
        if not prefix or not resource.kind.generates_names:
            return name or prefix, uid
        stream = self.name_stream
        if (resource.name in NAMES_PODS or resource.kind.is_custom) and not request.options.get("dryRun"):
            key = f"{resource.name}/{request.namespace}/{prefix}"
            number = self._series.counts.get(key) or self._begin(key, {})
            self._series.counts[key] = number + 1
            stream = keyed_stream(self._series.seed, key, number)
        return prefix[:GENERATED_BASE_SIZE_MAX] + stream.suffix(), uid

    def _next_pod(self, namespace: str, name: str | None, prefix: str, metadata: Object) -> tuple[str, str]:
        series = self._series
        key = f"{namespace}/{name}" if name else f"{namespace}/{prefix}*"
        while True:
            if key in series.gaps:
                number = series.fill_gap(key)
            else:
                number = series.counts.get(key) or self._begin(key, metadata)
                series.counts[key] = number + 1
            stream = keyed_stream(series.seed, key, number)
            uid = stream.uuid()
            if uid not in series.used_uids:
                return name or (prefix and prefix[:GENERATED_BASE_SIZE_MAX] + stream.suffix()), uid

    def refuse(self, request: Request, obj: Object) -> None:
        """Note that an object which has got its uid from ``draw`` will not be stored. Such a Pod is no member of its series."""
        if request.resource != "pods" or request.options.get("dryRun"):
            return
        series, metadata = self._series, obj["metadata"]
        for key in (f"{request.namespace}/{metadata['name']}", f"{request.namespace}/{metadata.get('generateName', '')}*"):
            count = series.counts.get(key, 0)
            for number in reversed(range(max(count - CONCURRENT_CREATES_MAX, 0), count)):
                if keyed_stream(series.seed, key, number).uuid() == metadata["uid"]:
                    series.give_back(key, number)
                    return

    def _begin(self, key: str, metadata: Object) -> int:
        """Prepare a new series, and return the number of its first member."""
        self._series.make_room()
        for owner in metadata.get("ownerReferences") or ():
            if owner.get("kind") == "Job" and (job := self._storage.peek(JOBS, metadata.get("namespace") or "", owner.get("name") or "")):
                self._end_with(job, key)
        return 0

    def _end_with(self, job: Object, key: str) -> None:
        """Let a series end with its Job, if that is a run of a CronJob. Its name has the time of the run, and so never comes again."""
        metadata, temporary = job["metadata"], self._series.temporary
        if SCHEDULED_AT_ANNOTATION not in annotations_of(job) or not key.endswith("*"):
            return
        if len(temporary) >= self._sweep_size:
            for other, (namespace, name, revision) in list(temporary.items()):
                # A replica that lags has not seen the Job yet.
                if self._storage.store.revision >= revision and self._storage.peek(JOBS, namespace, name) is None:
                    self._series.forget(other)
            self._sweep_size = max(2 * len(temporary), SWEEP_SIZE_MIN)
        temporary[key] = (metadata["namespace"], metadata["name"], int(metadata["resourceVersion"]))
