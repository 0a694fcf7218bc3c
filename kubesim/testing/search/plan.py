"""Plans, and the replay strings that encode them. A plan lists the faults that ``explore`` injects into one run.

A replay string has a seed and the fields of each fault, as in ``v1:0+lost-answer,operator,create,secrets``. The replay string of a finding
also has the finding's name, so that it can be found again after the program has changed.

A *child* is an object that a controller has created, which the search deletes or edits to see whether it is repaired. A *sample* is a
custom resource of the user's test, which ``explore --edits`` edits.
"""

import re
from collections.abc import Container, Iterable
from typing import NamedTuple

from kubesim.faults.registry import all_kinds

REPLAY_FORMAT_VERSION = "v1"
FINDING_PREFIX = "+finding="
DELETE_CHILD, EDIT_CHILD = CHILD_KINDS = ("delete-child", "edit-child")
LOSE_LEASE = "lose-lease"  # from one renewal on, a program's requests for Leases fail
EDIT, DELETE_SAMPLE = EDIT_KINDS = ("edit", "delete-sample")  # with ``edits``, a plan has one of these in place of faults
DELETION = "deletion"  # the name of a ``DELETE_SAMPLE`` in ``edits=`` and in the report
STEP_KINDS = ("crash", "pause", "restart", "stale-restart", *CHILD_KINDS)
FAULTS_MAX = 4  # a plan of this size is not extended
EXTENSIONS_PER_RUN = 8  # an extension is a plan without a violation, plus one more fault
MOVED_PLANS_MAX = 40


class Injection(NamedTuple):
    """One fault of ``kubesim.faults``, placed at a request, an event or a step. A step is one ``run_*`` call of the scenario.

    For ``EDIT_KINDS``, ``user`` is the sample, ``resource`` the edited field, and ``after`` the number of earlier edits of that field.

    Attributes:
        kind: The kind of fault.
        user: The controller that it hits.
        verb: The verb of the request at which the fault is injected, or "watch" for a watch event. Empty for a fault at a step.
        resource: The resource of that request or event.
        after: How many requests or events with this user, verb and resource come before the fault, or else how many steps.
        seconds: How long the controller is down, or its watch events are delayed.
        lag: How many revisions the apiserver is behind when the controller restarts.
        through: If not 0, the fault lasts until this many steps have finished.
        child: For ``CHILD_KINDS``, how many children of this resource the controller has created before the one that is hit.
    """

    kind: str
    user: str
    verb: str = ""
    resource: str = ""
    after: int = 0
    seconds: int = 0
    lag: int = 0
    through: int = 0
    child: int = 0

    @property
    def target(self) -> tuple[str, str, str]:
        """The user, verb and resource of the requests that ``after`` counts."""
        return self.user, self.verb, self.resource

    def __str__(self) -> str:
        if self.kind in EDIT_KINDS:
            return f"{self.resource or DELETION} of {self.user}"
        what = "event" if self.verb == "watch" else self.verb
        place = f"{what} {self.after + 1} of {self.resource}" if self.verb else f"step {self.after + 1}"
        duration = f", for {self.seconds}s" if self.seconds else ""
        span = f", until step {self.through + 1}" if self.through else duration
        lag = f", restarting on an apiserver {self.lag} revision(s) behind" if self.lag else ""
        child = f", child {self.child + 1} of {self.resource}" if self.kind in CHILD_KINDS else ""
        return f"{self.kind} at {place} ({self.user}{span}{lag}{child})"


Plan = tuple[Injection, ...]


class Replay(NamedTuple):
    """A decoded replay string. ``part`` is the first part of its finding's identity, or empty."""

    seed: int
    plan: Plan
    part: str


def shifted(plan: Plan, like: Injection, count: int) -> Plan:
    """Return the plan with each fault moved ``count`` positions later, if it has the same target as the fault ``like``."""
    return tuple(each._replace(after=max(each.after + count, 0)) if each.target == like.target else each for each in plan)


def moved_plans(plan: Plan, candidates: Iterable[Plan]) -> list[Plan]:
    """Return the plans that ``plan`` may have become because requests were added or removed, the nearest first.

    These are the ``candidates`` that begin with the same faults at other positions. In a plan of several faults, the later ones are also
    shifted a little against the first.
    """

    def shape(fault: Injection) -> tuple[object, ...]:
        """Return what stays the same when a fault moves to another position."""
        return fault.kind, fault.target, fault.through, bool(fault.lag)

    def distance(other: Plan) -> int:
        """Return how far the faults of ``other`` are from those of ``plan``."""
        return sum(abs(one.after - two.after) + abs(one.lag - two.lag) + abs(one.child - two.child) for one, two in zip(plan, other))

    # A candidate may be shorter than the plan. The rest of the plan is then appended, and moved as far as the first fault was.
    moved = []
    for each in candidates if plan else ():
        if [*map(shape, each)] == [*map(shape, plan[: len(each)])]:
            moved.append(each + shifted(plan[len(each) :], plan[0], each[0].after - plan[0].after))
    # In each plan so far, also move the faults from the second on, from the third on, and so on, by one or two requests.
    for start in [plan, *moved]:
        moved += [start[:index] + shifted(start[index:], start[index], count) for index in range(1, len(plan)) for count in (1, -1, 2)]
    return sorted((each for each in dict.fromkeys(moved) if each != plan), key=distance)[:MOVED_PLANS_MAX]


def encode(seed: int, plan: Plan, part: str = "") -> str:
    """Return the replay string of a run. It needs no quoting in a shell.

    Each fault is written as the fields of its ``Injection`` in order. A 0 is left empty, and empty fields at the end are dropped. So
    ``Injection("restart", "operator", after=2)`` with seed 0 gives ``v1:0+restart,operator,,,2``.
    """
    faults = (",".join(str(field or "") for field in each).rstrip(",") for each in plan)
    return "+".join([f"{REPLAY_FORMAT_VERSION}:{seed}", *faults]) + (FINDING_PREFIX + part if plan and part else "")


def decode(text: str, kinds: Container[str] | None = None) -> Replay:
    """Read a replay string. ``kinds`` replaces the kinds of fault of a cluster. Raises ValueError."""
    run, _, part = str(text).strip().partition(FINDING_PREFIX)
    head, *entries = run.split("+")
    try:
        if not re.fullmatch(rf"{REPLAY_FORMAT_VERSION}:\d+", head):
            raise ValueError(head)
        return Replay(int(head.partition(":")[2]), tuple(_parse_injection(entry, kinds) for entry in entries), part)
    except (ValueError, TypeError):
        raise ValueError(
            f"replay is {text!r:.200}; expected the replay string of a Violation, which starts with {REPLAY_FORMAT_VERSION}:"
        ) from None


def _parse_injection(text: str, kinds: Container[str] | None) -> Injection:
    """Read one fault of a replay string: the four text fields of an ``Injection``, and then its numbers, separated by commas."""
    fields = text.split(",")
    injection = Injection(*fields[:4], *(int(each or 0) for each in fields[4:]))  # type: ignore[arg-type]
    cluster_kinds = (*all_kinds(), LOSE_LEASE) if injection.verb else STEP_KINDS + EDIT_KINDS
    if injection.kind not in (kinds or cluster_kinds):
        raise ValueError(injection.kind)
    return injection
