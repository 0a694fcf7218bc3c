"""Record the handlers that kopf calls in a run. They are read from kopf's log, so that this also works for a process."""

import re
from collections import defaultdict
from typing import NamedTuple

from kubesim.api import meta
from kubesim.api.field_paths import flatten
from kubesim.types import Object

_LINE = re.compile(r"(?:\[(?P<key>[^]\s]+)\] )?(?:Handler '(?P<handler>[^']+)' (?:succeeded|failed)|(?P<cause>[A-Z]\w+) is processed:)")


class Call(NamedTuple):
    """A call of a handler, with all its retries."""

    key: str  # the namespace and name of the object; empty if the log's format has none
    handler: str
    cause: str  # "Creation", "Updating", "Deletion" or "Resuming"
    change_count: int  # how many writes the scenario had made when kopf had finished with the cause


class HandlerHistory(NamedTuple):
    """The calls up to some moment of a run. ``writers`` has, by an object's key and a path, the handler that last patched that status."""

    calls: frozenset[Call]
    writers: dict[tuple[str, str], str]

    def calls_for(self, obj: Object) -> set[Call]:
        """Return the calls for an object, without its key, which may be generated."""
        return {each._replace(key="") for each in self.calls if each.key in ("", meta.key_of(obj))}


class HandlerLog:
    """Records the handlers that kopf calls in one run."""

    def __init__(self) -> None:
        self.change_count = 0  # the scenario's writes so far
        self._calls: set[Call] = set()
        self._writers: dict[tuple[str, str], str] = {}
        self._unfinished: dict[str, set[str]] = defaultdict(set)  # by key, the handlers whose cause kopf has not logged yet
        self._latest: dict[str, str] = {}  # by key

    def on_output(self, line: str) -> None:
        """Observe a line of an operator's log."""
        found = _LINE.search(line)
        if found is None:
            return
        key = found["key"] or ""
        if found["handler"]:
            self._unfinished[key].add(found["handler"])
            self._latest[key] = found["handler"]
        else:
            self._calls.update(Call(key, handler, found["cause"], self.change_count) for handler in self._unfinished.pop(key, ()))

    def on_patch(self, obj: Object, patch: object) -> None:
        """Observe a patch that kopf has stored. It follows the handler that has filled it."""
        key = meta.key_of(obj)
        if isinstance(patch, dict) and "status" in patch and key in self._latest:
            handler = self._latest.pop(key)
            for path, _ in flatten(patch["status"], "status"):
                self._writers[key, path] = handler

    def history(self) -> HandlerHistory:
        """Return the calls so far."""
        return HandlerHistory(frozenset(self._calls), dict(self._writers))
