"""kubesim's own HTTP endpoints under ``/kubesim/``, with which a test advances the cluster's clock and injects faults.

- ``GET /kubesim/time`` returns the cluster's time, and the clock's mode: ``real``, ``stepped`` (paused until it is advanced) or ``auto``.
- ``POST /kubesim/time`` with ``{"time": "stepped"}`` pauses the clock, and with ``"real"`` lets it run.
- ``POST /kubesim/advance`` with ``{"duration": "5m"}`` advances the clock. With ``"until": "Deployment web available"``, it stops early
  when that condition is true.
- ``DELETE /kubesim/advance`` stops the advances without ``until`` that are in progress, and pauses the clock.
- ``GET /kubesim/faults`` returns the active API faults, and a log of the requests that they affected.
- ``POST /kubesim/faults`` adds faults. The body is one fault, a list of faults, ``{"random": {"rate": 0.1}}`` or a FaultScenario.
- ``DELETE /kubesim/faults`` removes all faults, and ``DELETE /kubesim/faults/ID`` the API fault with that ``id``.
- ``DELETE /kubesim/faults/active/NUMBER`` ends the fault with that ``number``, such as the failure of a node.
- ``/kubesim/ui/`` has the routes of the page, with ``--ui``.

RBAC must allow these paths, so by default only the administrator can use them. Faults do not apply to them.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import orjson

from kubesim.api.errors import ApiError, bad_request
from kubesim.api.meta import without_keys
from kubesim.apiserver.registry import no_such_method, no_such_resource
from kubesim.apiserver.server import ApiServer
from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.cluster.waiting.catch_up import CatchUp
from kubesim.cluster.waiting.conditions import StateCondition
from kubesim.drive.session import check_intact
from kubesim.kernel.durations import duration_ns
from kubesim.kernel.time import DAY, format_micro_time
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.clock import Clock
from kubesim.server.apiserver.flags import TIME_MODES
from kubesim.server.apiserver.responses import Response
from kubesim.server.apiserver.served_faults import ServedFaults
from kubesim.server.apiserver.storage.remote import RemoteServer
from kubesim.types import Object

PREFIX = "/kubesim/"
ADVANCE_FIELDS = {"duration", "until", "catch_up"}
ADVANCE_DAYS_MAX = 3660


class Control:
    """Serves the paths under ``/kubesim/``. ``plane`` is None if the server runs only some of the components."""

    def __init__(self, server: ApiServer, plane: ControlPlane | None, clock: Clock, faults: ServedFaults) -> None:
        self._server = server
        self._plane = plane
        self.are_programs_idle: Callable[[], bool] = lambda: True  # whether the user's controllers in this process have nothing to do
        self._clock = clock
        self._advances: set[asyncio.Task[bool]] = set()  # those that can be stopped
        self.page: Callable[[str, Call], Awaitable[Object | None]] | None = None  # responds to a route of the page
        self.faults = faults
        self.add_faults, self.clear_faults = faults.add, faults.clear

    async def respond(self, call: Call) -> Response:
        """Handle a control request. Raises ApiError."""
        path = call.path.removeprefix(PREFIX).strip("/")
        try:
            if path == "advance" and call.method == "POST":
                return await self._advance(_parse_body(call))
            if path == "advance" and call.method == "DELETE":
                for each in self._advances:
                    each.cancel()
                return self._set_mode({"time": "stepped"})
            if path == "time" and call.method == "GET":
                return _json_response(self._time_fields())
            if path == "time" and call.method == "POST":
                return self._set_mode(_parse_body(call))
            name, _, number = path.partition("/")
            if name == "ui" and self.page is not None and (document := await self.page(number, call)) is not None:
                return _json_response(self._time_fields() | document)
            if name == "faults" and call.method == "DELETE" and number.startswith("active/"):
                return self._end_fault(number.removeprefix("active/"))
            if name == "faults" and (not number or (number.isdecimal() and call.method == "DELETE")):
                return self._handle_faults(call, int(number or 0))
        except ValueError as error:
            raise bad_request(str(error)) from None
        raise no_such_resource()

    def _time_fields(self) -> dict[str, Any]:
        return {
            "now": format_micro_time(self._server.kernel.now_ns),
            "time": self._clock.mode,
        }

    def _set_mode(self, document: object) -> Response:
        mode = next((each for each in TIME_MODES if document == {"time": each}), None)
        if mode is None:
            raise ValueError(f'the body is {document!r:.60}; expected {{"time": "real"}}, {{"time": "stepped"}} or {{"time": "auto"}}')
        if isinstance(self._server, RemoteServer):
            raise ValueError("the clock stays real with --etcd-servers, because etcd's clock cannot be paused")
        self._clock.set_mode(mode)
        return _json_response(self._time_fields())

    def _end_fault(self, number: str) -> Response:
        if not (number.isdecimal() and self.faults.end(int(number))):
            raise ApiError(404, "NotFound", f"no active fault has the number {number:.20}", {})
        self._clock.wake()
        return _json_response({"removed": 1})

    async def _advance(self, document: Any) -> Response:
        if not isinstance(document, dict) or "duration" not in document or not document.keys() <= ADVANCE_FIELDS:
            raise ValueError(f'the body is {document!r:.60}; expected {{"duration": "5m"}}, optionally with "until" and "catch_up"')
        until = StateCondition(str(document["until"]), self._server, self._plane) if "until" in document else None
        span_ns = duration_ns("duration", document["duration"])
        if span_ns > ADVANCE_DAYS_MAX * DAY:
            raise ValueError(f"duration is {document['duration']!r}; expected at most {ADVANCE_DAYS_MAX}d in one request")
        check_intact(self._clock.driver.kernel)
        if until is None:
            await self._advance_unless_stopped(span_ns)
            return _json_response(self._time_fields())
        kernel = self._clock.driver.kernel
        end_ns = kernel.now_ns + span_ns
        is_late = await self._let_controllers_react(until, end_ns, document.get("catch_up"))
        is_reached = not is_late and await self._clock.advance(max(end_ns - kernel.now_ns, 0), until)
        return _json_response(self._time_fields() | {"reached": is_reached})

    async def _advance_unless_stopped(self, span_ns: int) -> None:
        advance = asyncio.Task(self._clock.advance(span_ns), loop=asyncio.get_running_loop(), eager_start=True)
        self._advances.add(advance)
        try:
            await advance
        except asyncio.CancelledError:
            if (request := asyncio.current_task()) and request.cancelling():  # the server is shutting down
                raise
            self._clock.wake()  # runs the remaining events of this instant
        finally:
            self._advances.discard(advance)

    async def _let_controllers_react(self, until: StateCondition, end_ns: int, option: bool | None) -> bool:
        """Apply the rule of all waits, with the request's ``catch_up`` as ``option``. Return whether ``until`` has missed ``end_ns``."""
        if self._plane is None:
            return False
        kernel = self._plane.kernel
        strict_timeout_ns = end_ns if option is None else None
        is_late = False
        catch_up = CatchUp(self._plane, is_served=True)
        if catch_up.is_needed(until, option):
            for step_end_ns in catch_up.steps(self.are_programs_idle, strict_timeout_ns):
                await self._clock.advance(step_end_ns - kernel.now_ns)
                if step_end_ns == strict_timeout_ns:
                    is_late = not until()
        return is_late

    def _handle_faults(self, call: Call, number: int) -> Response:
        """Add, remove or list faults. ``number`` is the fault number in the path, or 0 if there is none."""
        api_faults = self.faults.api  # the active faults of API requests, and their log
        if call.method == "POST":
            # Each item is the new fault's number or, for an API fault without ``at`` or ``duration``, its rule for matching requests.
            added = self.faults.add(_parse_body(call))
            self._clock.wake()
            return _json_response({"faults": [{"number": each} if isinstance(each, int) else each.as_dict() for each in added]}, 201)
        if call.method == "DELETE":
            removed = self.faults.remove(number) if number else self.faults.clear()
            if number and not removed:
                raise ApiError(404, "NotFound", f"there is no fault {number}", {})
            return _json_response({"removed": removed})
        if call.method != "GET":
            raise no_such_method()
        log_fields = ("time", "kind", "verb", "resource", "namespace", "name")
        log = [dict(zip(log_fields, (format_micro_time(row[0]), *row[1:]))) for row in api_faults.log]
        return _json_response({"faults": [fault.as_dict() for fault in api_faults.faults], "log": log})


def _parse_body(call: Call) -> Any:
    """Return the JSON body of a request or, if it has no body, its query parameters. Raises ApiError 400."""
    if not call.body:
        return without_keys(call.query, "timeout")  # Kubernetes clients add their request timeout
    try:
        return orjson.loads(call.body)
    except orjson.JSONDecodeError as error:
        raise bad_request(f"the body is not JSON: {error}") from None


def _json_response(document: Any, status: int = 200) -> Response:
    return Response(status, orjson.dumps(document))
