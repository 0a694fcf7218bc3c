"""``Trace``: a recorded workload for ``replay``, with jobs that arrive over time, and optionally the nodes to run them on.

A job has one or more Pods. The trace stores numpy arrays rather than objects, so that millions of Pods fit in memory, and builds a Pod
object only on demand. Jobs and Pods are identified by their indices.
Jobs are in order of arrival, and the Pods of a job are adjacent.

The suffix of an array's name gives its dimensions: ``_J`` has an entry per job, ``_P`` one per Pod, ``_PR`` a row per Pod and a column per
resource, and ``_E2`` a pair of jobs per dependency.

An *elastic* job may run with more Pods than it was submitted with, as an allocator decides. ``Trace.elastic`` adds the extra Pods.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from functools import cached_property, lru_cache
from typing import Any, NamedTuple, Self

import numpy as np

from kubesim.api import quantity
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.api.resources import CPU, MEMORY, PODS, pod_requests
from kubesim.kernel.time import format_duration, read_duration
from kubesim.types import Object
from kubesim.workload.traces.accounting import Work, WorkTotals
from kubesim.workload.traces.dependencies import Edges, edges_among
from kubesim.workload.traces.description import Reading
from kubesim.workload.traces.tables import Frame

NEVER = -1  # in an array of times: there is no such time
IMAGE = "trace:1"
RUN_FOR = "kubesim.dev/run-for"  # the annotation that sets how long a simulated Pod runs
OWNER_ANNOTATION = "kubesim.dev/owner"  # the user or team that submitted the job
PODS_MAX = 30_000_000
SPECS_CACHED = 4096  # shrinks to 1
COMPACT_LENGTH_MIN = 4096  # in a shorter array, saving memory is not worth the time


class TracePod(NamedTuple):
    """One Pod object of a trace, with its creation and deletion times in nanoseconds since the start."""

    arrival_ns: int  # when it is created
    deletion_ns: int | None  # when it is deleted; None if it runs until it finishes
    pod: Object


class Template(NamedTuple):
    """The parts of a Pod that many Pods share. ``spec`` has no containers, since their requests rarely repeat."""

    namespace: str
    labels: dict[str, str]
    spec: Object

    def restarting(self, policy: str) -> "Template":
        """Return the template with this ``restartPolicy``."""
        return self._replace(spec={**self.spec, "restartPolicy": policy})


class Splitting(NamedTuple):
    """The jobs of a log whose number of Pods depends on the size of the nodes. ``splitting.py`` splits them for each run."""

    size_min_J: Any  # the fewest Pods of each job; 0 if its Pods stay as they are
    may_be_gang_J: Any  # whether it is a gang once it has several Pods
    counted_J: Any  # its Pods before any nodes were known. A ``limit`` counts these, so that it selects the same jobs on any nodes
    machine: Mapping[str, int]  # the user's ``machine``, which overrides the amounts of the nodes
    by_gpus: bool  # whether only the GPUs of the largest node decide
    request_JR: Any = None  # the totals when jobs were last split, by which a later split sees what the user has changed

    def take(self, jobs: Any) -> "Splitting":
        """Return the marks of the jobs with these indices."""
        return self._replace(**{name: value[jobs] for name, value in self._asdict().items() if isinstance(value, np.ndarray)})


@dataclass(init=False, repr=False, eq=False)
class Trace:
    """Jobs in order of arrival, and optionally nodes. ``read_trace`` builds a trace from a table; the constructor takes Pod objects.

    The Pods of a job share its arrival, duration and template. The constructor's ``stays`` is a list with a ``TracePod`` for each Pod.
    """

    nodes: list[Object]
    source: str  # the file, for messages
    templates: Sequence[Template]
    owners: Sequence[str]
    resources: tuple[str, ...]  # the names of the columns of ``requests_PR``; cpu and memory come first
    requests_PR: Any  # millicores, bytes or counts
    arrival_ns_J: Any
    duration_ns_J: Any  # NEVER if the job does not finish
    time_limit_ns_J: Any  # NEVER if the job has no time limit
    size_J: Any  # its number of Pods
    gang_J: Any  # whether it is a gang: its Pods start all together or not at all
    template_J: Any  # an index into ``templates``
    owner_J: Any  # an index into ``owners``
    line_J: Any  # its line in the file
    recorded_wait_ns_J: Any  # how long it waited in the real cluster; 0 if that is not known
    done_ns_J: Any  # how long it had run before the selected time window began; its duration is the remainder
    row_J: Any  # its row in ``others``
    others: Frame | None  # the file's extra columns, which a batch queue's rank function may read
    read: WorkTotals | None  # the total work in the file; None if that is not known
    left_out: Sequence[WorkTotals]  # the work in the file that is not in the trace, by reason
    name_J: Any  # strings, ASCII bytes, or the numbers N of the default names "pod-N"
    objects: list[Object] | None  # the Pods as they were given to the constructor; None if the trace was read from a table
    is_pod_per_core: bool  # whether each core may have a Pod, as in a batch system; a node's Pod limit is then at least its core count
    deletion_ns_P: Any  # when each Pod is deleted, or NEVER; None if all are left to finish
    reading: Reading | None = None  # how its table was read; None if it has had none
    after_E2: Edges = None  # a row (job, job that must end before it starts) for each dependency, or None if there are none
    cancel_after_ns_J: Any = None  # how long after its arrival the job is cancelled, or NEVER; None if no job is
    inelastic: "Trace | None" = None  # the trace that ``elastic`` has made this one from
    splitting: Splitting | None = None

    # These are no fields. A replay that takes jobs while it runs has a subclass with other values, studies/replay/open_trace.py.
    takes_jobs = False  # whether the arrays are spare room for jobs to come, so that nothing can be concluded from them in advance
    may_skip_queue = True  # False once a job has come that does not suit the shortcut for "fifo"
    spare_mask_count = 0  # for later templates that allow other sets of nodes than the present ones

    def __init__(self, nodes: list[Object], stays: list[TracePod]) -> None:
        by_arrival = sorted(stays, key=lambda trace_pod: trace_pod[0])  # by index, since ``stays`` may contain ordinary tuples
        # Storing ``stays`` in the instance fills the cached property of that name.
        vars(self).update(_defaults(len(stays)) | _columns_of(by_arrival), nodes=nodes, stays=stays)

    @classmethod
    def from_columns(cls, **columns: Any) -> Self:
        """Return a trace with these fields, which must be in order of arrival."""
        trace = cls.__new__(cls)
        trace.__dict__ = _defaults(len(columns["size_J"])) | columns
        return trace

    def _copy_with(self, **changes: Any) -> Self:
        trace = object.__new__(type(self))
        trace.__dict__ = {name: getattr(self, name) for name in self.__dataclass_fields__} | changes
        return trace

    def __getstate__(self) -> dict[str, Any]:
        return vars(self._copy_with())  # only the fields, without cached properties

    @property
    def job_count(self) -> int:
        """The number of jobs."""
        return len(self.size_J)

    @property
    def pod_count(self) -> int:
        """The number of Pods."""
        return len(self.requests_PR)

    @cached_property
    def first_pod_J(self) -> Any:
        """The index of each job's first Pod."""
        # If each job has one Pod, both arrays are 0, 1, 2, ..., and can be shared.
        return self.job_P if self.pod_count == self.job_count else self.size_J.cumsum() - self.size_J

    @cached_property
    def job_P(self) -> Any:
        """The job of each Pod."""
        return self._per_pod(np.arange(self.job_count))

    @cached_property
    def arrival_ns_P(self) -> Any:
        """The arrival of each Pod."""
        return self._per_pod(self.arrival_ns_J)

    @cached_property
    def template_P(self) -> Any:
        """The template of each Pod."""
        return self._per_pod(self.template_J)

    @property
    def nominal(self) -> "Trace":
        """The trace in which each job has the size that it was submitted with."""
        return self if self.inelastic is None else self.inelastic

    @cached_property
    def has_group_J(self) -> Any:
        """Whether each job needs a PodGroup. An elastic job does not, since its nodes are chosen before its Pods are created."""
        return self.gang_J if self.inelastic is None else np.broadcast_to(False, self.job_count)

    def elastic(self, size_max: Any) -> Self:
        """Return a trace in which each job is a gang of at least its ``size_max`` Pods. The added Pods are copies of its first."""
        size_J = np.maximum(self.size_J, size_max)
        trace = self._copy_with(size_J=size_J, gang_J=np.ones(self.job_count, bool), inelastic=self, splitting=None)
        trace.requests_PR = np.repeat(self.requests_PR[self.first_pod_J], size_J, axis=0)
        # Put the original Pods back at the start of each job, since their requests may differ from that of its first Pod.
        moved_J = trace.first_pod_J - self.first_pod_J
        trace.requests_PR[np.arange(self.pod_count) + moved_J[self.job_P]] = self.requests_PR
        return trace

    def _per_pod(self, values_J: Any) -> Any:
        return values_J if self.pod_count == self.job_count else np.repeat(values_J, self.size_J)

    def work(self) -> Work:
        """Return each job's total request of CPUs and GPUs, and its duration."""
        amounts = dict(zip(self.resources, self.requests_PR.T))
        # ``SHARE_RESOURCE``, if the trace has it, counts whole GPUs as well as shares, so the two must not be added.
        gpu_milli_P = np.maximum(amounts.get(GPU, 0) * WHOLE, amounts.get(SHARE_RESOURCE, np.zeros(self.pod_count, np.int64)))
        if self.pod_count == self.job_count:
            return Work(amounts[CPU], gpu_milli_P, self.duration_ns_J)
        cpu_milli_J = np.bincount(self.job_P, amounts[CPU], self.job_count)
        gpu_milli_J = np.bincount(self.job_P, gpu_milli_P, self.job_count)
        return Work(cpu_milli_J, gpu_milli_J, self.duration_ns_J)

    @property
    def other_columns(self) -> list[str]:
        """The headers of the file's extra columns, which ``column`` can return."""
        return [] if self.others is None else list(self.others.cells)

    def column(self, header: str) -> Any:
        """Return one of the ``other_columns`` for each job: floats if it has only numbers, else strings. Raises KeyError."""
        if self.others is None or header not in self.others:
            raise KeyError(f"the trace has no other column {header!r}; it has {', '.join(map(repr, self.other_columns)) or 'none'}")
        try:
            return self.others.numbers(header)[self.row_J]
        except ValueError:
            return self.others.texts(header)[self.row_J]

    def column_rows(self, jobs: slice) -> Any:
        """Return where these jobs are in an array from ``column``."""
        return jobs

    def location(self, job: int) -> str:
        """Return the file and line of a job."""
        return f"{self.source}:{self.line_J[job]}"

    def job_name(self, job: int) -> str:
        name = self.name_J[job]
        if isinstance(name, str):
            return name
        return name.decode() if isinstance(name, bytes) else f"pod-{name}"

    def job_names(self) -> list[str]:
        names: list[Any] = self.name_J.tolist()
        if self.name_J.dtype.kind == "i":
            return [f"pod-{number}" for number in names]
        return names if self.name_J.dtype == object else list(map(bytes.decode, names))

    def pod_name(self, pod: int) -> str:
        """Return the name of a Pod: that of its job, with an index if the job has several."""
        job = self.job_P[pod]
        return self.job_name(job) if self.size_J[job] == 1 else f"{self.job_name(job)}.{pod - self.first_pod_J[job]}"

    def lasting_number(self, pod: int) -> int:
        """Return the number by which a replay records the attempt of a Pod: its index.

        A subclass in which several jobs use the same Pod index, one after another, returns a number that tells them apart.
        """
        return pod

    def pod_names(self) -> list[str]:
        if self.pod_count == self.job_count:
            return self.job_names()
        jobs = zip(self.job_names(), self.size_J.tolist())
        return [name if size == 1 else f"{name}.{index}" for name, size in jobs for index in range(size)]

    def pod(self, pod: int) -> Object:
        """Return the object of the Pod with the index ``pod``. Equal Pods share their labels and spec, which are read-only."""
        if self.objects is not None:
            return self.objects[pod]
        job = self.job_P[pod]
        template = self.templates[self.template_J[job]]
        metadata: Object = {"name": self.pod_name(pod), "namespace": template.namespace, "labels": template.labels}
        if (duration_ns := int(self.duration_ns_J[job])) != NEVER:
            metadata["annotations"] = {RUN_FOR: format_duration(duration_ns)}
        if owner := self.owners[self.owner_J[job]]:
            metadata.setdefault("annotations", {})[OWNER_ANNOTATION] = owner
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": self._spec(template, self.requests_PR[pod].tolist())}

    @cached_property
    def _specs(self) -> dict[tuple[int, ...], Object]:
        return {}

    def _spec(self, template: Template, amounts: list[int]) -> Object:
        """Return the cached Pod spec of a template with these requests. Resources other than cpu and memory also get limits."""
        key = (id(template), *amounts)
        if key not in self._specs:
            if len(self._specs) == SPECS_CACHED:
                self._specs.clear()
            limits = {name: str(amount) for name, amount in zip(self.resources[2:], amounts[2:]) if amount}
            requests = {CPU: quantity.from_milli(amounts[0]), MEMORY: memory_text(amounts[1]), **limits}
            container = {"name": "main", "image": IMAGE, "resources": {"requests": requests, "limits": limits}}
            self._specs[key] = {"containers": [container], **template.spec}
        return self._specs[key]

    def with_nodes(self, nodes: list[Object]) -> Self:
        """Return the same jobs with other nodes."""
        return self._copy_with(nodes=nodes)

    def with_template_order(self, positions: list[int]) -> Self:
        """Return the same jobs, with each template moved to its entry in ``positions``, which is a permutation."""
        templates = [template for _, template in sorted(zip(positions, self.templates))]
        return self._copy_with(templates=templates, template_J=np.array(positions)[self.template_J])

    def take(self, jobs: Any, arrival_ns: Any = None, duration_ns: Any = None, names: Sequence[str] | None = None) -> Self:
        """Return the jobs with these indices, which may repeat, and optionally with new arrivals (ascending), durations and names.

        With new durations, the trace has no recorded deletions and no dependencies. With new arrivals, no job has run before time 0.
        """
        trace = self._subset(np.asarray(jobs, np.int64))
        if arrival_ns is not None:
            trace.arrival_ns_J = np.asarray(arrival_ns, np.int64)
            trace.done_ns_J = np.zeros(trace.job_count, np.int64)
        if names is not None:
            trace.name_J = np.array(names, object)
        has_new_duration = duration_ns is not None
        if has_new_duration:
            trace._set_durations(duration_ns)
        if trace.objects and (names is not None or has_new_duration):  # in a trace with ``objects``, each Pod is a job of its own
            trace.objects = [trace._updated_pod(job, pod, has_new_duration) for job, pod in enumerate(trace.objects)]
        return trace

    def _subset(self, jobs: Any) -> Self:
        """Return the jobs with these indices, unchanged."""
        trace = self._copy_with(**{name: getattr(self, name)[jobs] for name in JOB_FIELDS})
        pods = self._pods_of(jobs)
        trace.requests_PR = self.requests_PR.take(pods, axis=0)
        trace.after_E2 = edges_among(self.after_E2, jobs, self.job_count)
        trace.splitting = self.splitting and self.splitting.take(jobs)
        if self.cancel_after_ns_J is not None:
            trace.cancel_after_ns_J = self.cancel_after_ns_J[jobs]
        if self.deletion_ns_P is not None:
            trace.deletion_ns_P = self.deletion_ns_P[pods]
        if self.objects is not None:
            trace.objects = [self.objects[pod] for pod in pods.tolist()]
        return trace

    def _pods_of(self, jobs: Any) -> Any:
        if self.pod_count == self.job_count:
            return jobs
        # The old index of each selected Pod is its new index plus the distance by which the first Pod of its job has moved.
        size_J = self.size_J[jobs]
        moved_J = self.first_pod_J[jobs] - (size_J.cumsum() - size_J)
        return np.repeat(moved_J, size_J) + np.arange(size_J.sum())

    def _set_durations(self, duration_ns: Any) -> None:
        self.duration_ns_J = np.full(self.job_count, duration_ns, np.int64)
        self.deletion_ns_P = self.after_E2 = None
        # Template i becomes two: 2 * i with restartPolicy Never for jobs that finish, and 2 * i + 1 with Always for the others.
        self.templates = [each.restarting(policy) for each in self.templates for policy in ("Never", "Always")]
        is_endless_J = self.duration_ns_J == NEVER
        self.template_J = 2 * self.template_J + is_endless_J

    def _updated_pod(self, job: int, pod: Object, has_new_duration: bool) -> Object:
        """Return a Pod object with the name of ``job``, and optionally with its duration."""
        pod = {**pod, "metadata": {**pod["metadata"], "name": self.job_name(job)}}
        if has_new_duration:
            duration_ns = int(self.duration_ns_J[job])
            pod["metadata"]["annotations"] = {} if duration_ns == NEVER else {RUN_FOR: format_duration(duration_ns)}
            pod["spec"] = {**pod["spec"], "restartPolicy": "Always" if duration_ns == NEVER else "Never"}
        return pod

    def head(self, pod_count: int | None) -> Self:
        """Return a trace of the first jobs, until they have at least ``pod_count`` Pods. Return all jobs if it is None."""
        if pod_count is None or pod_count >= self.pod_count:
            return self
        return self.take(np.flatnonzero(self.first_pod_J < pod_count))

    def excerpt(self, jobs: slice) -> Self:
        """Return a trace of consecutive jobs, shifted so that the first arrives at time 0. Raises ValueError if the slice is empty."""
        if not isinstance(jobs, slice) or jobs.step not in (None, 1) or not (rows := range(self.job_count)[jobs]):
            raise ValueError(f"jobs is {jobs!r}; expected a slice of consecutive jobs among {self.job_count:,}, such as slice(0, 256)")
        trace = self._subset(np.arange(rows.start, rows.stop))
        trace.read = None
        trace.left_out = ()
        return trace.with_times(arrival_ns_J=trace.arrival_ns_J - trace.arrival_ns_J[0])

    def window(self, from_ns: int, until_ns: int | None) -> Self:
        """Return a trace of the jobs that arrive at or after ``from_ns`` and before ``until_ns``. ``from_ns`` becomes time 0."""
        is_inside = (self.arrival_ns_J >= from_ns) & (until_ns is None or self.arrival_ns_J < until_ns)
        trace = self.take(np.flatnonzero(is_inside))
        return trace.with_times(trace.arrival_ns_J - from_ns)

    def scaled(self, load: float) -> Self:
        """Return the trace with its arrival times divided by ``load``."""
        return self.with_times(np.rint(self.arrival_ns_J / load).astype(np.int64))

    def with_times(self, arrival_ns_J: Any, **others: Any) -> Self:
        """Return the trace with other arrivals, and optionally other columns. A Pod's recorded deletion moves with its arrival."""
        deletion_ns_P = self.deletion_ns_P
        if deletion_ns_P is not None:
            deletion_ns_P = np.where(deletion_ns_P == NEVER, NEVER, deletion_ns_P + self._per_pod(arrival_ns_J - self.arrival_ns_J))
        return self._copy_with(arrival_ns_J=arrival_ns_J, deletion_ns_P=deletion_ns_P, **others)

    @cached_property
    def stays(self) -> list[TracePod]:
        """Every Pod as an object, with its times. This is slow for a large trace."""
        deletions_ns = [NEVER] * self.pod_count if self.deletion_ns_P is None else self.deletion_ns_P.tolist()
        times = enumerate(zip(self.arrival_ns_P.tolist(), deletions_ns))
        return [TracePod(arrival, None if deletion == NEVER else deletion, self.pod(pod)) for pod, (arrival, deletion) in times]

    def refreshed(self) -> "Trace":
        """Return a trace that reflects any changes that the caller has made to the list ``stays``."""
        if "stays" not in vars(self):  # the cached property has never been read
            return self
        # Pod objects that were given to the constructor may have been edited in place, which no comparison would show.
        # For any other trace, a copy builds the list again.
        is_unchanged = self.objects is None and self.stays == self._copy_with().stays
        return self if is_unchanged else Trace(self.nodes, self.stays)

    def __eq__(self, other: object) -> bool:
        def are_equal(*names: str) -> bool:
            return all(np.array_equal(getattr(self, name), getattr(other, name)) for name in names)

        if not isinstance(other, Trace) or self.nodes != other.nodes:
            return False
        if not are_equal("size_J", "gang_J", "time_limit_ns_J", "after_E2", "cancel_after_ns_J"):  # no Pod shows these
            return False
        # Building the Pods is slow, and equal columns give equal Pods. Unequal ones may too, as with templates in another order.
        has_pods = any(each.objects is not None or "stays" in vars(each) for each in (self, other))
        return (not has_pods and self.templates == other.templates and are_equal(*POD_FIELDS)) or self.stays == other.stays

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"<Trace: {self.job_count:,} jobs, {self.pod_count:,} Pods, {len(self.nodes):,} nodes>"


JOB_FIELDS = tuple(field.name for field in fields(Trace) if field.name.endswith("_J") and field.default is not None)  # each trace has these
POD_FIELDS = ("owners", "resources", "requests_PR", "arrival_ns_J", "duration_ns_J", "template_J", "owner_J", "name_J", "deletion_ns_P")


def compact(values: Any) -> Any:
    """Return an array, or if it is long and all its values are equal a read-only one that takes no memory."""
    is_constant = len(values) >= COMPACT_LENGTH_MIN and values.min() == values.max()
    return constant(values[0], len(values)) if is_constant else values


@lru_cache(16, typed=True)
def constant(value: float, count: int) -> Any:
    """Return a read-only array of equal values that takes no memory."""
    item = np.asarray(value)
    return np.ndarray(count, item.dtype, item.tobytes(), strides=(0,))  # ``np.broadcast_to`` takes several times as long


def memory_text(amount_bytes: int) -> str:
    """Return a number of bytes as a quantity, with a binary suffix for whole mebibytes."""
    return quantity.from_value(amount_bytes, quantity.DECIMAL if amount_bytes % 2**20 else quantity.BINARY)


@lru_cache(8)
def _defaults(job_count: int) -> dict[str, Any]:
    """Return the values of the fields that a new ``Trace`` may omit. The dict is shared."""
    zero_J = constant(0, job_count)
    absent = dict.fromkeys(("objects", "deletion_ns_P", "others", "read"))
    return {**absent, "is_pod_per_core": False, "left_out": (), "recorded_wait_ns_J": zero_J, "done_ns_J": zero_J, "row_J": zero_J}


def _columns_of(stays: Sequence[TracePod]) -> dict[str, Any]:
    """Return the fields of a ``Trace`` in which each of these Pods is a job of its own."""
    pods = [pod for _, _, pod in stays]
    count = len(stays)
    requests = [pod_requests(pod["spec"]) for pod in pods]
    resources = (CPU, MEMORY, *sorted({name for each in requests for name in each} - {CPU, MEMORY, PODS}))
    pod_templates = list(map(_template_of, pods))
    template_texts = list(map(repr, pod_templates))
    templates = dict(zip(template_texts, pod_templates))
    template_indexes = {key: index for index, key in enumerate(templates)}
    annotations = [pod["metadata"].get("annotations") or {} for pod in pods]
    owners, owner_J = np.unique(np.array([each.get(OWNER_ANNOTATION, "") for each in annotations], object), return_inverse=True)
    deletions_ns = [NEVER if deletion_ns is None else deletion_ns for _, deletion_ns, _ in stays]
    return {
        "source": "<trace>",
        "templates": list(templates.values()),
        "owners": owners.tolist(),
        "resources": resources,
        "requests_PR": np.array([[each.get(name, 0) for name in resources] for each in requests], np.int64).reshape(count, len(resources)),
        "arrival_ns_J": np.array([arrival_ns for arrival_ns, _, _ in stays], np.int64),
        "duration_ns_J": np.array([_duration_ns(each.get(RUN_FOR)) for each in annotations], np.int64),
        "time_limit_ns_J": np.full(count, NEVER),
        "size_J": np.ones(count, np.int64),
        "gang_J": np.zeros(count, bool),
        "template_J": np.array([template_indexes[text] for text in template_texts], np.int64),
        "owner_J": owner_J,
        "line_J": np.arange(1, count + 1),
        "name_J": np.array([pod["metadata"].get("name", "") for pod in pods], object),
        "objects": pods,
        "deletion_ns_P": np.array(deletions_ns, np.int64) if deletions_ns.count(NEVER) < count else None,
    }


def _template_of(pod: Object) -> Template:
    metadata = pod["metadata"]
    spec = {key: value for key, value in pod["spec"].items() if key != "containers"}
    return Template(metadata.get("namespace", "default"), metadata.get("labels") or {}, spec)


def _duration_ns(run_for: str | None) -> int:
    try:
        return read_duration(run_for or "")
    except ValueError:  # absent, or a value such as "never" that only the simulated kubelet understands
        return NEVER
