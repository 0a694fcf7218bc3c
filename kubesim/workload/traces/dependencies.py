"""The column ``after`` of a trace, which names the jobs that must end before a job may start.

The dependencies are an array ``after_E2`` with a row for each edge: (job, job that must end first). It is None if there are no edges.
A job is given by its row in the table. An array with the suffix ``_J`` has an entry per job.
"""

import re
from collections.abc import Iterator, Sequence
from graphlib import CycleError, TopologicalSorter

import numpy as np
from numpy.typing import NDArray

from kubesim._base.spelling import spell_option
from kubesim.errors import CodedText
from kubesim.workload.traces import cells
from kubesim.workload.traces.tables import Frame, Warn

Edges = NDArray[np.int64] | None
_SEPARATOR = re.compile(r"[\s,;|]+")
# A word that names no job: only brackets and quotes, as in [], perhaps around the -1 of the Standard Workload Format, or Python's set().
_NO_JOB = re.compile(r"""[][(){}'"]*(-1(\.0+)?)?[][(){}'"]*|set\(\)""")
CYCLE_NAMES_MAX = 6


class _JobNames:
    """Finds the row of a job by its name, as the file writes it or as it was made valid."""

    def __init__(self, frame: Frame, names: Sequence[str], namespaces: Sequence[str]) -> None:
        self._frame = frame
        self._namespaces = namespaces
        self._rows_by_text = _rows_by_name(frame.texts("name").tolist())  # as written, such as "Job_7"
        self._rows_by_name = _rows_by_name(names)  # as made valid, such as "job-7"

    def rows_in(self, row: int, cell: str) -> Iterator[int]:
        """Yield the rows that the cell of ``row`` names. The whole cell may be one name that has spaces."""
        for word in [cell] if cell in self._rows_by_text else filter(None, _SEPARATOR.split(cell)):
            if word not in self._rows_by_text and _NO_JOB.fullmatch(word):
                continue
            rows = self._rows_by_text.get(word) or self._rows_by_name.get(word) or self._rows_of_variant(row, word)
            # Jobs in different namespaces may share a name. The one in the namespace of ``row`` is preferred.
            rows = [each for each in rows if self._namespaces[each] == self._namespaces[row]] or rows
            if len(rows) != 1:
                problem = f"{word!r} is in several other namespaces" if rows else f"no job is named {word!r}"
                remedy = f"{spell_option('--column ignore=after')} skips the column"
                raise self._frame.row(row).error("after", f"names of jobs, and {problem}; {remedy}")
            yield rows[0]

    def _rows_of_variant(self, row: int, word: str) -> list[int]:
        """Look up a name in another case or punctuation, or a number that was saved as a float."""
        if not word.isascii():  # with its other characters removed, the word might be another job's name
            return []
        try:
            name = cells.name(self._frame.row(row, {"after": word.removesuffix(".0")}), "after", default="")
        except ValueError:
            return []
        return self._rows_by_name.get(name, [])


def _rows_by_name(names: Sequence[str]) -> dict[str, list[int]]:
    rows: dict[str, list[int]] = {}
    for row, name in enumerate(names):
        rows.setdefault(name, []).append(row)
    return rows


def read_edges(frame: Frame, names: Sequence[str], namespaces: Sequence[str]) -> Edges:
    """Return the edges between the rows of a table. Raises ValueError for an unknown name or a cycle."""
    index = _JobNames(frame, names, namespaces)
    edges = [(row, earlier) for row, cell in enumerate(frame.texts("after").tolist()) if cell for earlier in index.rows_in(row, cell)]
    if any(earlier >= row for row, earlier in edges):  # if all edges point up the table, there is no cycle
        _reject_cycles(frame, edges, names)
    return np.unique(np.array(edges, np.int64), axis=0) if edges else None


def _reject_cycles(frame: Frame, edges: Sequence[tuple[int, int]], names: Sequence[str]) -> None:
    sorter = TopologicalSorter[int]()
    for row, earlier in edges:
        sorter.add(row, earlier)
    try:
        sorter.prepare()
    except CycleError as error:
        cycle = error.args[1][::-1]  # graphlib lists each job before the one that waits for it
        chain = " after ".join(names[row] for row in cycle[:CYCLE_NAMES_MAX]) + (" ..." if len(cycle) > CYCLE_NAMES_MAX else "")
        raise frame.row(cycle[0]).error("after", f"no cycle, and there is one: {chain}") from None


def edges_among(after_E2: Edges, jobs: NDArray[np.int64], job_count: int) -> Edges:
    """Return the edges between the selected ``jobs``, by their positions in it. Of a repeated job, only the first copy has edges."""
    if after_E2 is None:
        return None
    position_J = np.full(job_count, len(jobs))  # a job that is not selected keeps this value, which is past the end
    np.minimum.at(position_J, jobs, np.arange(len(jobs)))
    renumbered_E2 = position_J[after_E2]
    kept_E2 = renumbered_E2[(renumbered_E2 < len(jobs)).all(axis=1)]
    return kept_E2 if len(kept_E2) else None


def selected_edges(after_E2: Edges, jobs: NDArray[np.int64], job_count: int, is_running: NDArray[np.bool_], warn: Warn) -> Edges:
    """Like ``edges_among``, but warn if a selected job depends on one that is not selected.

    ``is_running`` says which of ``jobs`` had already started when the time window began. Those wait for no other job.
    """
    if after_E2 is None:
        return None
    waiting_E2 = after_E2[np.isin(after_E2[:, 0], jobs[~is_running])]
    if count := len(np.unique(waiting_E2[~np.isin(waiting_E2[:, 1], jobs), 0])):
        assumption = "after: a job that the window or the limit leaves out counts as ended"
        warn(CodedText(assumption, f"{assumption} ({count:,} of {len(jobs):,} jobs name one)"))
    return edges_among(waiting_E2, jobs, job_count)
