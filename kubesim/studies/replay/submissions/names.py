"""``JobNames``: the names of the jobs of a run that takes jobs. By default, the job with the number 0 is "pod-1"."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from kubesim.scheduler.state import Ints


class JobNames:
    """Holds the names that the caller has chosen. ``given_names`` are those of the jobs that the run begins with."""

    def __init__(self, given_names: Sequence[str]) -> None:
        self._chosen = dict(enumerate(given_names))  # by number
        self._taken = set(given_names)

    def is_taken(self, name: str, job_count: int) -> bool:
        """Return whether one of the first ``job_count`` jobs has this name, by choice or by default."""
        prefix, _, digits = name.partition("-")
        if prefix == "pod" and digits.isdecimal() and digits[0] != "0":
            number = int(digits) - 1
            if number < job_count and number not in self._chosen:
                return True
        return name in self._taken

    def choose(self, number: int, name: str) -> None:
        """Name a job."""
        self._chosen[number] = name
        self._taken.add(name)

    def name_of(self, number: int) -> str:
        """Return a job's name. If an earlier job has chosen its default name, that gets a suffix."""
        if number in self._chosen:
            return self._chosen[number]
        name = f"pod-{number + 1}"
        while name in self._taken:
            name += "-1"
        return name

    def column(self, number_J: Ints) -> Any:
        """Return ``Trace.name_J`` for the jobs with these numbers."""
        return np.array(list(map(self.name_of, number_J.tolist())), object) if self._chosen else number_J + 1
