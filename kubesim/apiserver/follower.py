"""Objects as the apiserver itself follows them: listed, watched, and listed again when the watch breaks."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from kubesim.api.errors import ApiError
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.apiserver.server import ApiServer
    from kubesim.apiserver.watch_cache import Watch


class Follower:
    """The objects of a resource by ``namespace/name`` (or ``name``), kept up to date from ``start`` on.

    ``taken(obj)`` and ``gone(obj)`` are called after ``objects`` has changed.
    """

    def __init__(
        self, server: "ApiServer", resource: str, taken: Callable[[Object], object], gone: Callable[[Object], object]
    ) -> None:
        self.objects: dict[str, Object] = {}
        self._server = server
        self._resource = resource
        self._taken = taken
        self._gone = gone
        self._watch: Watch

    def start(self) -> None:
        """Take in what is there and watch for more; nothing to do for a server without the kind."""
        if self._resource in self._server.registry.by_name:
            self._list()

    def _list(self) -> None:
        items, _, self._watch = self._server.watch_list(self._resource, on_ready=self._on_ready)
        listed = {key_of(item) for item in items}
        for obj in [obj for key, obj in self.objects.items() if key not in listed]:
            self._forget(obj)
        for item in items:
            self._take(item)

    def _on_ready(self) -> None:
        self._server.kernel.soon(self._drain)

    def _drain(self) -> None:
        try:
            events = self._watch.take()
        except ApiError:  # 410: what was not yet taken is compacted
            self._list()
            return
        for event in events:
            if event.type == "DELETED":
                self._forget(event.obj)
            else:
                self._take(event.obj)

    def _take(self, obj: Object) -> None:
        self.objects[key_of(obj)] = obj
        self._taken(obj)

    def _forget(self, obj: Object) -> None:
        if self.objects.pop(key_of(obj), None) is not None:
            self._gone(obj)


def key_of(obj: Object) -> str:
    """``namespace/name``, or ``name`` for what is in no namespace."""
    metadata = obj["metadata"]
    namespace = metadata.get("namespace")
    return f"{namespace}/{metadata['name']}" if namespace else str(metadata["name"])
