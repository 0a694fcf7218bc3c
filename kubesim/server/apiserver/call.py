"""The state of one HTTP request: its input, user, target and response warnings."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any
from urllib.parse import parse_qsl

from kubesim.api.errors import ApiError
from kubesim.server.apiserver.auth.users import NOBODY, User
from kubesim.server.apiserver.discovery.routes import Route
from kubesim.server.apiserver.encoding.media import DEFAULT, Form
from kubesim.server.apiserver.target import Target, parse_target
from kubesim.types import Object


class Call:
    """A request. Header names are lower case, and the first of repeated headers wins."""

    __slots__ = (
        "_outcomes", "_position", "audit", "authenticated", "body", "certificate", "client", "decision", "decoded", "form", "header_list",
        "headers", "method", "path", "query", "read_at", "route", "start", "target", "uri", "user", "warnings",
    )  # fmt: skip

    def __init__(
        self, method: str, path: str, query: str, headers: Sequence[tuple[str, str]], certificate: Mapping[str, object] | None = None
    ) -> None:
        self.method = method
        self.path = path
        self.query: dict[str, str] = {}
        for key, value in parse_qsl(query, keep_blank_values=True) if query else ():
            self.query.setdefault(key, value)
        self.header_list = headers
        self.headers: dict[str, str] = {}
        for key, value in headers:
            self.headers.setdefault(key, value)
        self._outcomes: list[Any] = []
        self._position = 0
        self.certificate = certificate
        self.body = b""
        self.decoded: Object | None = None  # the request body with its empty lists and maps intact
        self.read_at = 0  # the revision of an injected stale read; 0 for the latest
        self.user: User = NOBODY
        self.authenticated: User = NOBODY  # the real sender, when ``user`` is impersonated
        self.start = 0.0  # arrival time on the process clock
        self.client = ""  # the client's address
        self.uri = f"{path}?{query}" if query else path
        self.decision: tuple[bool, str] | None = None  # the authorizer's decision and reason
        self.audit: Any = None  # the record of the audit log
        self.warnings: list[str] = []
        self.form: Form = DEFAULT
        self.route: Route | None = None
        self.target: Target = parse_target(method, path, self.is_watch, name_in_fields(self.query.get("fieldSelector", "")))

    def keep(self, decoded: Object) -> None:
        """Record the decoded request body."""
        self.decoded = decoded

    def once(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Run a function at most once per request, replaying its result or ApiError afterwards.

        A request that waits for a webhook is handled again from the start, so results are recorded in call order.
        """
        if self._position == len(self._outcomes):
            try:
                self._outcomes.append(function(*arguments))
            except ApiError as error:
                self._outcomes.append(error)
        outcome = self._outcomes[self._position]
        self._position += 1
        if isinstance(outcome, ApiError):
            raise outcome
        return outcome

    def again(self, outcome: Any) -> None:
        """Restart handling. ``outcome`` is the result of the function that was suspended."""
        self._outcomes.append(outcome)
        self._position = 0

    def forget(self) -> None:
        """Restart handling and discard all recorded results."""
        self._outcomes.clear()
        self._position = 0

    @property
    def is_watch(self) -> bool:
        """Whether the query asks for a watch."""
        return self.query.get("watch", "false").lower() not in ("false", "0")

    @property
    def is_dry(self) -> bool:
        """Whether the query asks for a dry run."""
        return bool(self.query.get("dryRun"))

    def warn(self, message: str) -> None:
        """Add a Warning header, ignoring duplicates."""
        if message not in self.warnings:
            self.warnings.append(message)


def name_in_fields(selector: str) -> str:
    """The name that a field selector picks with metadata.name=NAME, or ""."""
    if not selector:
        return ""
    for term in selector.split(","):
        key, _, value = term.partition("=")
        if key == "metadata.name" and value:
            return value.removeprefix("=")
    return ""
