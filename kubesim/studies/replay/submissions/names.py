"""``JobNames``: the job names of an open run. By default, job 0 is named "pod-1"."""

import re
from collections.abc import Sequence
from typing import Any

import numpy as np

from kubesim.scheduler.state import Ints

_DEFAULT_NAME = re.compile(r"pod-([1-9][0-9]*)(?:-1)*")  # the names that ``name_of`` generates


class JobNames:
    """Holds the names that the caller has chosen. ``given_names`` are those of the jobs that the run begins with."""

    def __init__(self, given_names: Sequence[str]) -> None:
        self._chosen = dict(enumerate(given_names))  # job number -> name
        self._taken = set(given_names)

    def is_taken(self, name: str, job_count: int) -> bool:
        """Return whether one of the first ``job_count`` jobs has this name, by choice or by default."""
        if match := _DEFAULT_NAME.fullmatch(name):
            number = int(match[1]) - 1
            if number < job_count and self.name_of(number) == name:
                return True
        return name in self._taken

    def choose(self, number: int, name: str) -> None:
        """Name a job."""
        self._chosen[number] = name
        self._taken.add(name)

    def name_of(self, number: int) -> str:
        """Return a job's name. A default name gets a suffix if the caller has given it to an earlier job."""
        if number in self._chosen:
            return self._chosen[number]
        name = f"pod-{number + 1}"
        while name in self._taken:
            name += "-1"
        return name

    def column(self, number_J: Ints) -> Any:
        """Return ``Trace.name_J`` for the jobs with these numbers."""
        return np.array(list(map(self.name_of, number_J.tolist())), object) if self._chosen else number_J + 1
