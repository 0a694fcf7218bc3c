"""``read_snapshot``: read a ``kubectl`` dump of a real cluster, or a file from ``Cluster.save``, into a ``Snapshot`` for simulation."""

import io
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path, PurePath

from kubesim._base import compression
from kubesim.api.errors import ApiError
from kubesim.api.meta import key_of
from kubesim.api.reading.documents import value_at
from kubesim.api.reading.files import source_name
from kubesim.api.reading.streams import InputError, InputReader
from kubesim.snapshot import saved
from kubesim.snapshot.assumptions import complete
from kubesim.snapshot.bundles import BundleReader, is_must_gather_pod_file
from kubesim.snapshot.collecting import Collector
from kubesim.snapshot.coverage import check_namespaces
from kubesim.snapshot.model import BYTES_MAX, DumpSource, Snapshot, SnapshotError
from kubesim.snapshot.parsing import check_nesting, documents
from kubesim.snapshot.versions import add_missing_groups, decide_release

SUFFIXES = (".json", ".yaml", ".yml")


def read_snapshot(
    *sources: DumpSource,
    hold: bool = True,
    replace_pods: bool = True,
    bytes_max: int = BYTES_MAX,
    progress: Callable[[str], object] | None = None,
) -> Snapshot:
    """Read a dump, or a file written by ``Cluster.save``.

    Args:
        sources: Files, folders, tar or zip archives, or lists of objects. Together they are one dump.
        hold: Freeze rollouts, Jobs and CronJobs, so that the cluster stays as it was dumped until you change it. With False, they continue.
        replace_pods: Replace deleted Pods of controllers that are not simulated.
        bytes_max: The limit on the uncompressed size.
        progress: Called with a line of text from time to time.

    Raises:
        SnapshotError: The dump is unreadable, too large or has no Nodes.
    """
    report_progress = progress or (lambda text: None)
    snapshot = Snapshot(", ".join(str(each) for each in sources if isinstance(each, str | Path)) or "<objects>")
    collector = Collector(snapshot)  # adds the objects of each parsed document to the snapshot
    reader = InputReader(bytes_max, is_wanted=_may_contain_objects, progress=report_progress, what="dump")  # for all files together
    bundles = BundleReader()  # parses the files of a folder or archive, and skips those without Kubernetes objects
    with malformed_as_error(snapshot):
        for source in sources:
            for name, document in _documents_of(source, reader, bundles, snapshot):
                collector.add(document, name)
                report_progress(f"reading {name}: {collector.count:,} objects")
        bundles.note(snapshot)  # warns of the skipped files
        collector.finish()
        is_saved_cluster = saved.read_headers(snapshot, collector.headers, collector.kinds)
        if is_saved_cluster:  # it is complete
            collector.restore_managed_fields()
            return snapshot
        if not snapshot.all("nodes"):
            remedy = f"include them, as in kubectl get nodes,all -A -o json{bundles.explain_no_nodes()}"
            raise SnapshotError(f"{snapshot.source}: the dump has no Nodes; {remedy}")
        # OpenShift's must-gather tool collects the Pods of only some namespaces.
        is_must_gather = bool(collector.pod_sources) and all(map(is_must_gather_pod_file, collector.pod_sources))
        check_namespaces(snapshot, is_must_gather)
        decide_release(snapshot, collector.headers)
        collector.warn_about_dropped_fields()
        collector.restore_outlines()
        complete(snapshot, hold, replace_pods)  # fills in what the dump lacks
        add_missing_groups(snapshot)
    return snapshot


def _documents_of(source: DumpSource, reader: InputReader, bundles: BundleReader, snapshot: Snapshot) -> Iterator[tuple[str, object]]:
    """Yield the objects and Lists of one source, each after the name of its file."""
    if not isinstance(source, str | Path):
        objects = dict(source) if isinstance(source, Mapping) else list(source)
        yield "<objects>", check_nesting(objects, "<objects>")
        return
    for name, content in _read_files(reader, source):
        if not content:  # what a redirection leaves when kubectl fails
            snapshot.warnings.append(f"{name} is empty")
        is_single_file = name == source_name(source)  # otherwise it is in a folder or archive, and may be skipped
        parse = documents if is_single_file else bundles.documents
        for document in parse(content, name):
            yield name, document


@contextmanager
def malformed_as_error(snapshot: Snapshot) -> Iterator[None]:
    """Turn an exception that a malformed object causes inside this block into SnapshotError.

    The objects of a dump are not validated, so a missing or wrong field shows up only when some code uses it.
    """
    try:
        yield
    except SnapshotError:
        raise
    except ApiError as error:  # such as when the apiserver creates a built-in object, whose stored version was renamed
        raise SnapshotError(f"{snapshot.source}: the objects cannot be restored; check their names and namespaces: {error}") from error
    except (LookupError, TypeError, AttributeError, ValueError, RecursionError, StopIteration) as error:
        what = f"it lacks the field {error}" if isinstance(error, KeyError) else str(error)
        raise SnapshotError(f"{snapshot.source}: {_guess_malformed_object(error)} cannot be restored: {what}") from error


def _guess_malformed_object(error: BaseException) -> str:
    """Guess which object caused an error, from the local variables of the innermost stack frame that has a Kubernetes object."""
    from traceback import walk_tb

    for frame, _ in reversed(list(walk_tb(error.__traceback__))):
        objects = (each for each in frame.f_locals.values() if isinstance(each, dict) and "kind" in each)
        if names := {f"{each['kind']} {key_of(each)}" for each in objects if value_at(each, "metadata.name")}:
            return names.pop() if len(names) == 1 else "an object"
    return "an object"


def _read_files(reader: InputReader, path: str | Path) -> Iterator[tuple[str, bytes]]:
    """Yield the name and content of each file at ``path``, which may be compressed, a folder or an archive. Raises SnapshotError.

    A plain file is named after ``path``. Files in a folder or archive have longer names, so the caller can tell them apart.
    """
    try:
        for file in reader.read(path):
            content = io.BytesIO()  # unlike joining the chunks, this does not hold the file twice
            content.writelines(file.chunks)
            yield file.name, content.getvalue()
    except InputError as error:
        raise SnapshotError(str(error)) from None
    except compression.Unreadable as error:  # only the chunks of a file raise it
        raise SnapshotError(f"{file.name}: {error}") from None


def _may_contain_objects(path: PurePath) -> bool:
    """Whether a file may contain objects, which logs do not."""
    return compression.without_suffix(path.name).lower().endswith(SUFFIXES)
