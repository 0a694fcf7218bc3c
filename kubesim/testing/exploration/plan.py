"""A plan lists the faults that ``explore`` injects into one run. A replay string encodes a plan and a seed, so that a user can repeat the
run.
"""

import re
from collections.abc import Container
from typing import NamedTuple

from kubesim.faults.registry import all_kinds

REPLAY_FORMAT_VERSION = "v1"
STEP_KINDS = ("crash", "pause", "stale-restart")


class Injection(NamedTuple):
    """One fault of ``kubesim.faults``, placed at a request, an event or a step. A step is one ``run_*`` call of the scenario.

    Attributes:
        kind: The kind of fault.
        user: The controller that it hits.
        verb: The verb of the request at which the fault is injected, or "watch" for a watch event. Empty for a fault at a step.
        resource: The resource of that request or event.
        after: How many requests or events with this user, verb and resource come before the fault, or else how many steps.
        seconds: How long the controller is down, or its watch events are delayed.
        lag: How many revisions the apiserver is behind when the controller restarts.
        through: If not 0, the fault lasts until this many steps have finished.
    """

    kind: str
    user: str
    verb: str = ""
    resource: str = ""
    after: int = 0
    seconds: int = 0
    lag: int = 0
    through: int = 0

    def __str__(self) -> str:
        what = "event" if self.verb == "watch" else self.verb
        place = f"{what} {self.after + 1} of {self.resource}" if self.verb else f"step {self.after + 1}"
        span = f", until step {self.through + 1}" if self.through else f", for {self.seconds}s" if self.seconds else ""
        lag = f", restarting on an apiserver {self.lag} revision(s) behind" if self.lag else ""
        return f"{self.kind} at {place} ({self.user}{span}{lag})"


Plan = tuple[Injection, ...]


def encode(seed: int, plan: Plan) -> str:
    """The replay string of a run. It needs no quoting in a shell."""
    return "+".join([f"{REPLAY_FORMAT_VERSION}:{seed}", *(",".join(str(field or "") for field in each).rstrip(",") for each in plan)])


def decode(text: str, kinds: Container[str] | None = None) -> tuple[int, Plan]:
    """The seed and the plan of a replay string. ``kinds`` replaces the kinds of fault of a cluster. Raises ValueError."""
    head, *entries = str(text).strip().split("+")
    try:
        if not re.fullmatch(rf"{REPLAY_FORMAT_VERSION}:\d+", head):
            raise ValueError(head)
        return int(head.partition(":")[2]), tuple(_parse_injection(entry, kinds) for entry in entries)
    except (ValueError, TypeError):
        raise ValueError(
            f"replay is {text!r:.200}; expected the replay string of a Violation, which starts with {REPLAY_FORMAT_VERSION}:"
        ) from None


def _parse_injection(text: str, kinds: Container[str] | None) -> Injection:
    fields = text.split(",")
    injection = Injection(*fields[:4], *(int(each or 0) for each in fields[4:]))  # type: ignore[arg-type]
    if injection.kind not in (kinds or (all_kinds() if injection.verb else STEP_KINDS)):
        raise ValueError(injection.kind)
    return injection
