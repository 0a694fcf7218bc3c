"""Record the handlers that kopf calls in a run. They are read from kopf's log, so that this also works for a process.

kopf logs the end of each handler, and then the *cause* for which it has called them:

    [default/blog] Handler 'create_site' succeeded.
    [default/blog] Creation is processed: 1 succeeded; 0 failed.
"""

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
    """The calls up to some moment of a run."""

    calls: frozenset[Call]
    writers: dict[tuple[str, str], str]  # by an object's key and the path of a status field, the handler that has last set it

    def calls_for(self, obj: Object) -> set[Call]:
        """Return the calls for an object. Their keys are emptied, since the object may have another name in another run."""
        return {each._replace(key="") for each in self.calls if each.key in ("", meta.key_of(obj))}


class HandlerLog:
    """Records the handlers that kopf calls in one run."""

    def __init__(self) -> None:
        self.change_count = 0  # the scenario's writes so far
        self._calls: set[Call] = set()
        self._writers: dict[tuple[str, str], str] = {}
        self._unfinished: dict[str, set[str]] = defaultdict(set)  # by key, the handlers whose cause kopf has not logged yet
        self._last_handlers: dict[str, str] = {}  # by key, the handler that has ended last, until its patch is stored

    def on_output(self, line: str) -> None:
        """Observe a line of an operator's log."""
        found = _LINE.search(line)
        if found is None:
            return
        key = found["key"] or ""
        if found["handler"]:
            self._unfinished[key].add(found["handler"])
            self._last_handlers[key] = found["handler"]
        else:
            self._calls.update(Call(key, handler, found["cause"], self.change_count) for handler in self._unfinished.pop(key, ()))

    def on_patch(self, obj: Object, patch: object) -> None:
        """Observe a patch that kopf has stored. Its status fields are taken to come from the handler that has ended last."""
        key = meta.key_of(obj)
        if isinstance(patch, dict) and "status" in patch and key in self._last_handlers:
            handler = self._last_handlers.pop(key)
            for path, _ in flatten(patch["status"], "status"):
                self._writers[key, path] = handler

    def history(self) -> HandlerHistory:
        """Return the calls so far."""
        return HandlerHistory(frozenset(self._calls), dict(self._writers))
