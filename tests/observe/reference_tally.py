"""How ``_core/tally.pyx`` counts and times, in plain words."""

from collections import Counter
from typing import Any

from kubesim.apiserver.requests import Request

Object = dict[str, Any]


class Twin:
    """Counts writes and times Pods until they are bound and until they run."""

    def __init__(self) -> None:
        self.counts: Counter[tuple[str, str, str, str]] = Counter()
        self.created_ns: dict[str, int] = {}
        self.scheduled_ns: list[int] = []
        self.running_ns: list[int] = []

    def __call__(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        self.counts[request.user, request.verb, request.resource, request.subresource] += 1
        uid = obj["metadata"]["uid"]
        if request.resource != "pods":
            return
        if request.subresource == "status":
            if obj["status"].get("phase") == "Running" and uid in self.created_ns:
                self.running_ns.append(time_ns - self.created_ns.pop(uid))
        elif request.subresource == "binding":
            if uid in self.created_ns:
                self.scheduled_ns.append(time_ns - self.created_ns[uid])
        elif request.verb == "delete":
            self.created_ns.pop(uid, None)
        elif request.verb == "create" and not request.subresource:
            self.created_ns[uid] = time_ns
