"""Read a dump of a real cluster and the log that followed it into a ``Recording``, and prepare the dump for replaying that.

A recording has the *causes*, which are the logged changes that no simulated component would make; the times that the Pods took; and the
*measures*, such as mean waits, with which a replay is checked.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from operator import attrgetter
from pathlib import Path
from typing import Any

from kubesim._base.spelling import spell_option
from kubesim.api.errors import ApiError
from kubesim.api.meta import key_of, owner_references_of, uid_of, with_annotations
from kubesim.api.reading.documents import value_at
from kubesim.kernel.time import MINUTE, SECOND, format_time
from kubesim.kubelet.adoption import RUN_FOREVER_ANNOTATION
from kubesim.kubelet.models.contract import Image
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.kubelet.pod_state import NEVER_NS
from kubesim.snapshot import Snapshot, read_snapshot
from kubesim.snapshot.assumptions import AUTOSCALERS
from kubesim.snapshot.references import PRIORITIES, RUNTIMES, add_for_spec, add_namespace
from kubesim.studies.recording.causes import Cause
from kubesim.studies.recording.events import CREATE, DELETE, EXPECTED, PackedWrite, describe, read_writes
from kubesim.studies.recording.finder import CauseFinder
from kubesim.studies.recording.history import Measures, runs_to_completion
from kubesim.studies.recording.notes import BODILESS, GAP, Notes
from kubesim.studies.recording.pod_runs import RecordedRuns

SILENCE_NS_MAX = 10 * MINUTE  # a longer time without any write is named


@dataclass
class Recording:
    """A cluster's past, without Secrets or environment values.

    Attributes:
        causes: What is replayed, oldest first.
        runs: What the Pods did.
        noise_ns: How uncertain the recording's times are: the 90th percentile of the lag from a time in a Pod's status to the write of
            that status, but at least 1 s.
        end_ns: The time of the last write.
        is_cut_off: Whether Pods were still waiting then, so that their waits are not known.
        measures: What the real cluster did.
        notes: What the log lacks, and what is not replayed.
    """

    causes: list[Cause]
    runs: RecordedRuns
    noise_ns: int
    end_ns: int
    is_cut_off: bool
    measures: Measures
    notes: Notes

    @property
    def model(self) -> DefaultModel:
        """A container model that starts Pods at once, since the recorded start-ups include pulls and all other steps."""
        return DefaultModel(latencies=Latencies(sandbox_ns=(0, 0), start_ns=(0, 0), resolve_ns=(0, 0)), images={"*": Image(size_bytes=0)})


def read_recording(dumps: Sequence[Any], changes: Any, progress: Callable[[str], object] = lambda text: None) -> tuple[Snapshot, Recording]:
    """Read a dump and the files of changes that followed it. Raises ValueError."""
    paths = [changes] if isinstance(changes, str | Path) else list(changes)
    if not dumps or any(isinstance(each, Snapshot) for each in dumps):
        raise ValueError(f"changes need the files of the dump that was taken before them; expected {spell_option('--from DUMP')}")
    source = ", ".join(map(str, paths))
    notes = Notes()
    # The cluster continues from the dump, so nothing is held. The Pods that custom controllers create are among the causes, so no
    # stand-in controller may replace them too.
    snapshot = read_snapshot(*dumps, hold=False, replace_pods=False)
    writes = _after_dump(read_writes(paths, notes, progress), snapshot, source, notes)
    snapshot.now_ns = max(snapshot.now_ns, writes[0].time_ns - SECOND)  # skip the idle time before the first write
    finder = _find_causes(writes, snapshot, source, notes)
    recording = _recording(finder, writes[-1].time_ns, source, notes)
    _remove_recorded_controllers(snapshot, notes)
    _add_recorded_work(snapshot, recording.runs)
    _add_references(snapshot, recording.causes, notes)
    return snapshot, recording


def _after_dump(writes: list[PackedWrite], snapshot: Snapshot, source: str, notes: Notes) -> list[PackedWrite]:
    """Return the writes that follow the dump.

    Also warn of two signs of a gap: a long time without any write, and an object that the log shows to exist at the time of the dump,
    although the dump lacks it.
    """
    if not writes:
        raise ValueError("; ".join([f"{source}: there is no write", *notes.warnings(), EXPECTED]))
    first = bisect_left(writes, snapshot.now_ns, key=attrgetter("time_ns"))
    later = writes[first:]
    if not later:
        raise ValueError(f"{source}: there is no write after the dump, which is of {format_time(snapshot.now_ns)}")
    for first_ns, last_ns in pairwise([snapshot.now_ns, *(each.time_ns for each in later)]):
        if last_ns - first_ns > SILENCE_NS_MAX:
            notes.add("the recording may have gaps, since it has no write from", f"{format_time(first_ns)} to {format_time(last_ns)}")
    missing = set()  # the objects that exist after the last write before the dump, although the dump lacks them
    for write in map(PackedWrite.unpack, writes[:first]):
        missing.discard(write.subject)
        metadata = value_at(write.obj, "metadata") or {}
        exists = write.verb != DELETE and "uid" in metadata and not metadata.get("deletionTimestamp")
        if exists and not snapshot.get(*write.identity):
            missing.add(write.subject)
    notes.add(GAP, *missing)
    return later


def _find_causes(writes: list[PackedWrite], snapshot: Snapshot, source: str, notes: Notes) -> CauseFinder:
    """Pass all writes to a ``CauseFinder``, and return it. Malformed writes are skipped. Raises ValueError if nothing is usable."""
    finder = CauseFinder(snapshot, notes)
    problems = []
    for write in map(PackedWrite.unpack, writes):
        count = len(finder.causes)
        try:
            finder.add(write)
        except (LookupError, TypeError, AttributeError, ValueError, ApiError) as error:
            del finder.causes[count:]  # drop what the malformed write has added so far
            problems.append(f"{write.subject} at {format_time(write.time_ns)} ({describe(error)})")
    if len(problems) == len(writes):
        raise ValueError(f"{source}: no write can be read: {problems[0]}")
    notes.add("writes whose object is trimmed or malformed are left out", *problems)
    if not finder.resources_with_objects:
        raise ValueError(f"{source}: no write of a replayed kind has its object, as at the level Metadata; expected RequestResponse")
    finder.finish()
    return finder


def _recording(finder: CauseFinder, end_ns: int, source: str, notes: Notes) -> Recording:
    """Build the recording from the causes and the history that ``finder`` has collected. ``end_ns`` is the time of the last write."""
    history = finder.history
    measures = history.measures(end_ns, end_ns)
    if "pods" not in finder.resources_with_objects or "pods" in notes.subjects[BODILESS]:
        notes.add("the recording lacks Pods, so their work, start-ups and waits are unknown, and the replay cannot be checked", source)
        measures = {name: value if "node" in name else None for name, value in measures.items()}  # only those of nodes are known
    usual_lags_ns = sorted(history.lags_ns)[: len(history.lags_ns) * 9 // 10]  # without the longest tenth
    return Recording(
        causes=sorted(finder.causes, key=attrgetter("time_ns")),
        runs=RecordedRuns(history, notes),
        noise_ns=max([SECOND, *usual_lags_ns]),
        end_ns=end_ns,
        is_cut_off=any(not pod.bound_ns and not pod.ended_ns for pod in history.new_pods()),
        measures=measures,
        notes=notes,
    )


def _remove_recorded_controllers(snapshot: Snapshot, notes: Notes) -> None:
    """Remove the HorizontalPodAutoscalers and CronJobs from the dump. What they did is among the causes, and must not happen twice."""
    texts = {
        AUTOSCALERS: "scalings are replayed as recorded, which is wrong if a variant changes the requests, targets or load of",
        "cronjobs.batch": "the recorded Jobs are replayed in place of the schedules of",
    }
    for resource, text in texts.items():
        removed = snapshot.objects.pop(resource, {})
        notes.add(text, *removed)
        snapshot.absent_owners |= set(map(uid_of, removed.values()))  # so that the garbage collector leaves a CronJob's dumped Jobs
    snapshot.warnings = [each for each in snapshot.warnings if "HorizontalPodAutoscalers" not in each]


def _add_recorded_work(snapshot: Snapshot, runs: RecordedRuns) -> None:
    """Let the dumped Pods of Jobs end as they did."""
    for pod in snapshot.all("pods"):
        run = runs.dumped.get(uid_of(pod))
        if run is not None and runs_to_completion(pod):
            work = {"kubesim.dev/run-for": f"{run.work_ns}ns", "kubesim.dev/exit-code": str(run.exit_code)}
            snapshot.put("pods", with_annotations(pod, RUN_FOREVER_ANNOTATION if run.work_ns == NEVER_NS else work))


def _add_references(snapshot: Snapshot, causes: list[Cause], notes: Notes) -> None:
    """Add to the dump what the causes refer to, such as Namespaces, PriorityClasses and Secrets, so that their Pods are admitted.

    A class that is created during the recording is added as it was recorded. Anything else gets a placeholder.
    """
    for cause in causes:
        if cause.verb == CREATE and cause.resource in (PRIORITIES, RUNTIMES) and not snapshot.get(cause.resource, "", cause.name):
            snapshot.put(cause.resource, snapshot.with_identity(cause.resource, cause.obj))  # in place of a stand-in
    for cause in filter(attrgetter("obj"), causes):
        # The simulation may have no owner with the recorded uid. The garbage collector treats ``absent_owners`` as existing.
        snapshot.absent_owners |= {each["uid"] for each in owner_references_of(cause.obj)}
        if cause.resource == "pods" and owner_references_of(cause.obj):
            notes.add("Pods of custom controllers are created and deleted as recorded, whatever a variant does", key_of(cause.obj))
        if cause.namespace:
            add_namespace(snapshot, cause.namespace)
        pod_spec_path = "spec" if cause.resource == "pods" else "spec.template.spec"
        if spec := value_at(cause.obj, pod_spec_path):
            add_for_spec(snapshot, cause.namespace, spec)
