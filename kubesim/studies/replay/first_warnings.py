"""``FirstWarnings``: a stepped replay may make thousands of runs, and passes on each of their warnings once."""

from collections.abc import Iterable

from kubesim.errors import code_of
from kubesim.report.input_warnings import issue_warnings
from kubesim.workload.traces.tables.headers import UnknownColumns

WARNINGS_MAX = 100


class FirstWarnings:
    """Gives a Python warning for the first text of each cause."""

    def __init__(self) -> None:
        self._causes: set[str] = set()

    def give(self, texts: Iterable[str]) -> None:
        """Warn of the new causes."""
        for text in texts:
            cause = _cause_of(text)
            if cause not in self._causes and len(self._causes) < WARNINGS_MAX:
                self._causes.add(cause)
                issue_warnings([text])


def _cause_of(warning: str) -> str:
    """Return what is equal for the warnings of one cause. One without a code has the same words in every run."""
    if isinstance(warning, UnknownColumns):  # a later trace may have other columns
        return warning.message
    return code_of(warning) or str(warning)
