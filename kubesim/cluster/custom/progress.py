"""Tell writes that change the cluster from heartbeats, so that a cluster with a periodic controller can converge."""

import re
from collections.abc import Callable, Container

import orjson

from kubesim.apiserver.requests import Request
from kubesim.types import Object

NOISE = frozenset(("events", "events.events.k8s.io", "leases.coordination.k8s.io"))
BOOKKEEPING = ("resourceVersion", "generation", "managedFields")
TIME = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:?\d\d)?")
OBJECTS_MAX = 100_000


class Progress:
    """A write observer that counts changes. Events, Leases and writes by ``users`` that only move timestamps do not count.

    Attributes:
        count: The number of changes so far.
        time_ns: The time of the last one.
        revision: The revision of the last write that counted.
        collected_count: How many objects the garbage collector has deleted.
        relevant: Strips further fields that do not count.
    """

    def __init__(self, users: Container[str], time_ns: int) -> None:
        self.count = 0
        self.revision = 0
        self.collected_count = 0
        self.time_ns = time_ns
        self.relevant: Callable[[Object], object] = lambda obj: obj
        self._users = users
        self._contents: dict[str, int] = {}  # uid -> hash of what one of the users wrote last

    def __call__(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Observe one write."""
        if request.resource in NOISE:
            return
        self.collected_count += request.user == "garbage-collector-controller"
        uid = obj["metadata"].get("uid", "")
        before = self._contents.pop(uid, None)
        if request.user in self._users and request.verb in ("update", "patch"):
            if len(self._contents) >= OBJECTS_MAX:
                self._contents.clear()
            content = self._contents[uid] = self._content(obj)
            if content == before:
                return
        self.revision = revision
        self.note(time_ns)

    def note(self, time_ns: int) -> None:
        """Count something that controllers may react to."""
        self.count += 1
        self.time_ns = time_ns

    def _content(self, obj: Object) -> int:
        metadata = {key: value for key, value in obj["metadata"].items() if key not in BOOKKEEPING}
        text = orjson.dumps(self.relevant({**obj, "metadata": metadata}), option=orjson.OPT_SORT_KEYS).decode()
        return hash(TIME.sub("", text))
