from collections.abc import Callable, Mapping
from typing import Any

NO_OPTIONS: Mapping[str, Any]

class Request:
    verb: str
    resource: str
    namespace: str
    name: str
    obj: Any
    subresource: str
    options: Mapping[str, Any]
    user: str
    memo: tuple[Any, Any, Any] | None
    def __init__(
        self,
        verb: str,
        resource: str,
        namespace: str = "",
        name: str = "",
        obj: Any = None,
        subresource: str = "",
        options: Mapping[str, Any] = ...,
        user: str = "",
    ) -> None: ...
    @property
    def is_trusted(self) -> bool: ...
    def trusted(self) -> Request: ...
    @property
    def is_known_valid(self) -> bool: ...
    def known_valid(self) -> Request: ...
    def remember(self, basis: object, result: dict[str, Any]) -> None: ...
    def recall(self, basis: object) -> dict[str, Any] | None: ...
    def warn(self, text: str) -> None: ...

class RequestSender:
    user: str
    is_halted: bool
    def __init__(self, user: str, call: Callable[[Request], Any]) -> None: ...
    def send(self, request: Request, done: Callable[[Any], Any] | None = None) -> None: ...
    def send_while_halted(self, request: Request, done: Callable[[Any], Any] | None) -> None: ...
    def on_call_error(self, error: Exception, done: Callable[[Any], Any] | None) -> None: ...

class StorageDescriptor:
    def __init__(
        self,
        name: str,
        prefix: str,
        namespaced: bool,
        affects_admission: bool,
        traces_whole_object: bool,
    ) -> None: ...
    @property
    def name(self) -> str: ...
    @property
    def prefix(self) -> str: ...
    @property
    def namespaced(self) -> bool: ...
    @property
    def affects_admission(self) -> bool: ...
    def key(self, namespace: str, name: str) -> bytes: ...
