"""Draw the names and uids of new objects.

A Pod's name and uid decide what happens to it, such as how long it runs and whether a scale-down deletes it. So no other object may change
them. The Pods of one namespace with one name or ``generateName`` form a *series*, and are numbered in the order of their creation. A Pod's
name and uid come from a random stream that depends only on the seed, its series and its number.

The generated name of an object that Pods may be named after, such as a Job, is drawn in the same way. All other names come from one shared
stream, and all other uids from another.
"""

from kubesim.api.meta import SCHEDULED_AT_ANNOTATION, annotations_of
from kubesim.apiserver.metadata import GENERATED_BASE_SIZE_MAX
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.storage import Storage
from kubesim.kernel.rng import keyed_stream
from kubesim.types import Object

JOBS = "jobs.batch"
GIVE_NAMES_TO_PODS = frozenset(
    ("namespaces", "replicationcontrollers", "replicasets.apps", "deployments.apps", "statefulsets.apps", "daemonsets.apps")
) | {JOBS, "cronjobs.batch"}
SWEEP_SIZE_MIN = 16  # with fewer series of CronJobs' runs, those of deleted Jobs are not looked for
RECENT_PODS_MAX = 1000  # how many Pods back a number can still be given back; a controller creates at most 500 at a time
NUMBERS_PER_COPY = 2**32  # more than any Job has Pods


class Identities:
    """One apiserver's source of names and uids."""

    def __init__(self, storage: Storage) -> None:
        kernel = storage.kernel
        self._storage = storage
        self._series = kernel.series
        self.name_stream = kernel.identity_rng(f"{storage.name}/generated-name")
        self._sweep_size = SWEEP_SIZE_MIN
        self._denied: list[tuple[str, Object]] = []  # the namespace and metadata of the Pods that a policy or webhook has denied

    def draw(self, resource: Resource, request: Request, metadata: Object) -> tuple[str, str]:
        """Return the name and the uid of a new object with this metadata."""
        name = metadata.get("name")
        prefix = "" if name else metadata.get("generateName") or ""
        if resource.name == "pods" and not request.options.get("dryRun"):
            return self._next_pod(request.namespace, name, prefix, metadata)
        uid = self._storage.uid_stream.uuid()
        if resource.name == JOBS and name and _is_copy_of_run(request, metadata):
            self._next_number(_copies_key(request.namespace, name))
        if not prefix or not resource.kind.generates_names:
            return name or prefix, uid
        if (resource.name in GIVE_NAMES_TO_PODS or resource.kind.is_custom) and not request.options.get("dryRun"):
            return self._next_name(resource, request.namespace, prefix), uid
        return prefix[:GENERATED_BASE_SIZE_MAX] + self.name_stream.suffix(), uid

    def _next_pod(self, namespace: str, name: str | None, prefix: str, metadata: Object) -> tuple[str, str]:
        """Return the name and the uid of the next Pod of a series."""
        series = self._series
        key = f"{namespace}/{name}" if name else f"{namespace}/{prefix}*"
        while True:
            if key in series.gaps:
                number = series.fill_gap(key)
            else:
                number = series.counts.get(key) or self._begin_pods(key, namespace, prefix, metadata)
                series.counts[key] = number + 1
            stream = keyed_stream(series.seed, key, number)
            uid = stream.uuid()
            if uid not in series.used_uids:
                return name or (prefix and prefix[:GENERATED_BASE_SIZE_MAX] + stream.suffix()), uid

    def _next_name(self, resource: Resource, namespace: str, prefix: str) -> str:
        """Return the next free name of a series. Objects from an earlier simulation with this seed may have taken any number of them."""
        key = f"{resource.name}/{namespace}/{prefix}"
        while True:
            number = self._next_number(key)
            name = prefix[:GENERATED_BASE_SIZE_MAX] + keyed_stream(self._series.seed, key, number).suffix()
            if self._storage.store.get(resource.key(namespace, name)) is None:
                return name

    def _next_number(self, key: str) -> int:
        counts = self._series.counts
        if key not in counts:
            self._series.make_room()
        counts[key] = counts.get(key, 0) + 1
        return counts[key] - 1

    # -- Pods that are not stored after all --

    def refuse(self, request: Request, obj: Object, is_denied: bool = False) -> None:
        """Note that an object which has got its uid from ``draw`` will not be stored. The next Pod of its series gets its number.

        ``is_denied`` means that a policy or webhook has denied it. The reason may be its name or uid, so it keeps its number until
        ``forget_denials``. Otherwise each retry would be denied too.
        """
        if request.resource != "pods" or request.options.get("dryRun"):
            return
        if not is_denied:
            self._give_back(request.namespace, obj["metadata"])
        elif len(self._denied) < RECENT_PODS_MAX:
            self._denied.append((request.namespace, obj["metadata"]))

    def forget_denials(self) -> None:
        """Give back the numbers of the denied Pods, because the policies or webhooks may have changed."""
        while self._denied:
            self._give_back(*self._denied.pop())

    def _give_back(self, namespace: str, metadata: Object) -> None:
        """Find the series and the number that have given a Pod its uid, and make that number available again."""
        series = self._series
        for key in (f"{namespace}/{metadata['name']}", f"{namespace}/{metadata.get('generateName', '')}*"):
            count = series.counts.get(key, 0)
            for number in reversed(range(max(count - RECENT_PODS_MAX, 0), count)):
                if keyed_stream(series.seed, key, number).uuid() == metadata["uid"]:
                    series.give_back(key, number)
                    return

    # -- Each run of a CronJob has its own series, which is forgotten after its Job, so that memory stays bounded --

    def _begin_pods(self, key: str, namespace: str, prefix: str, metadata: Object) -> int:
        """Prepare a new series of Pods, and return the number of the first."""
        self._series.make_room()
        for owner in metadata.get("ownerReferences") or ():
            name = owner.get("name") or ""
            # A run's name ends with its time, and so is unique. The prefix of an indexed Pod may cut that off, and then serves many runs.
            if owner.get("kind") == "Job" and prefix.startswith(f"{name}-") and (job := self._storage.peek(JOBS, namespace, name)):
                if SCHEDULED_AT_ANNOTATION in annotations_of(job):
                    self._forget_deleted_runs()
                    self._series.temporary[key] = (namespace, name, int(job["metadata"]["resourceVersion"]))
                # The Pods of a run's copy must not repeat the uids of the forgotten original.
                return self._series.counts.get(_copies_key(namespace, name), 0) * NUMBERS_PER_COPY
        return 0

    def _forget_deleted_runs(self) -> None:
        """Forget the series of the Jobs that are gone. This looks for them only when the number of series has doubled."""
        temporary = self._series.temporary
        if len(temporary) < self._sweep_size:
            return
        for key, (namespace, name, revision) in list(temporary.items()):
            has_seen_job = self._storage.store.revision >= revision  # this apiserver's replica of etcd may lag
            if has_seen_job and self._storage.peek(JOBS, namespace, name) is None:
                self._series.forget(key)
        self._sweep_size = max(2 * len(temporary), SWEEP_SIZE_MIN)


def _is_copy_of_run(request: Request, metadata: Object) -> bool:
    """Whether a request creates a Job that claims to be a CronJob's run, but comes from someone else, as from a backup."""
    is_run = SCHEDULED_AT_ANNOTATION in (metadata.get("annotations") or ())
    return is_run and not request.user.endswith("cronjob-controller") and not request.options.get("dryRun")


def _copies_key(namespace: str, job_name: str) -> str:
    """Return the key of the series that counts the copies of a run."""
    return f"copies/{namespace}/{job_name}"
