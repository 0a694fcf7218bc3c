"""Plans, and the replay strings that encode them. A plan lists the faults that ``explore`` injects into one run.

A replay string has a seed and the fields of each fault, as in ``v1:0+lost-answer,operator,create,secrets``. The replay string of a finding
also has the finding's name, so that it can be found again after the program has changed.

A *child* is an object that a controller has created, which the search deletes or edits to see whether it is repaired. A *sample* is a
custom resource of the user's test, which ``explore --edits`` edits.
"""

import re
from collections.abc import Container, Iterable, Iterator
from typing import NamedTuple

from kubesim.faults.kinds.workloads import STUCK_TERMINATION
from kubesim.faults.registry import all_kinds

REPLAY_FORMAT_VERSION = "v1"
FINDING_PREFIX = "+finding="
DELETE_CHILD, EDIT_CHILD = CHILD_KINDS = ("delete-child", "edit-child")
LOSE_LEASE = "lose-lease"  # from one renewal on, a program's requests for Leases fail
EDIT = "edit"
DELETE_SAMPLE = "delete-sample"
CREATED_LAST = "created-last"
RECREATED = "recreated"
DELETED_FIRST = "deleted-first"
LONG_NAME = "long-name"
# What may happen to an object of the scenario in place of its usual history.
HISTORY_TEXTS = {
    CREATED_LAST: "is created last",
    RECREATED: "is deleted and created again",
    DELETED_FIRST: "is deleted first",
    LONG_NAME: "has a long name",
}
EDIT_KINDS = (EDIT, DELETE_SAMPLE, *HISTORY_TEXTS)  # with ``edits``, a plan has one of these in place of faults
HISTORY = "history"  # the name of all histories in ``edits=``, and of their check
DELETION = "deletion"  # the name of a ``DELETE_SAMPLE`` in ``edits=`` and in the report
EARLY_CHANGE = "early-change"  # the scenario stops waiting, and makes its next change
DELETE_PARENT, CONCURRENT_DELETE, GRACEFUL_RESTART = ENDING_KINDS = ("delete-parent", "concurrent-delete", "graceful-restart")
STEP_KINDS = ("crash", "pause", "restart", "stale-restart", EARLY_CHANGE, *CHILD_KINDS, DELETE_PARENT, GRACEFUL_RESTART, STUCK_TERMINATION)
LASTING = 1  # the variant of ``concurrent-write`` whose label, finalizer and taint stay
EARLY = 2  # the variant of ``EDIT_CHILD`` that follows the child's creation at once
ORPHAN, FOREGROUND = 3, 4  # the variants of ``DELETE_PARENT``
VARIANT_TEXTS = {LASTING: ", lasting", EARLY: ", right after its creation", ORPHAN: ", with orphaning", FOREGROUND: ", in the foreground"}
FAULTS_MAX = 4  # a plan of this size is not extended
EXTENSIONS_PER_RUN = 8  # an extension is a plan without a violation, plus one more fault
MOVED_PLANS_MAX = 40


class Injection(NamedTuple):
    """One fault of ``kubesim.faults``, placed at a request, an event or a step. A step is one ``run_*`` call of the scenario.

    For ``EDIT_KINDS``, ``user`` is the sample, ``resource`` the edited field, and ``after`` the number of earlier edits of that field.
    For a history, ``resource`` is the object's namespace, unless that is the default one.

    Attributes:
        kind: The kind of fault.
        user: The controller that it hits.
        verb: The verb of the request at which the fault is injected, or "watch" for a watch event. Empty for a fault at a step.
        resource: The resource of that request or event.
        after: How many requests or events with this user, verb and resource come before the fault, or else how many steps.
        seconds: How long the controller is down, or its watch events are delayed.
        lag: How many revisions the apiserver is behind when the controller restarts.
        through: If not 0, the fault lasts until this many steps have finished.
        child: For ``CHILD_KINDS``, how many children of this resource the controller has created before the one that is hit. For a
            stuck termination, how many Pods have begun to stop before it in that step.
        wait_ms: For ``EARLY_CHANGE``, how long the step lasts.
        variant: ``LASTING``, ``EARLY``, ``ORPHAN``, ``FOREGROUND`` or 0.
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
    wait_ms: int = 0
    variant: int = 0

    @property
    def is_by_other_actor(self) -> bool:
        """Whether the fault has an effect that lasts, so that a correct controller may end in another state."""
        return self.kind in CHILD_KINDS + ENDING_KINDS or self.variant == LASTING

    @property
    def form(self) -> tuple[str, int, bool]:
        """The kind of the fault with its variant. A short search tries each form."""
        return self.kind, self.variant, self.kind == DELETE_CHILD and bool(self.seconds)

    @property
    def is_at_step(self) -> bool:
        """Whether the fault is placed at a step, and not at a request or a watch event."""
        return not self.verb

    @property
    def target(self) -> tuple[str, str, str]:
        """The user, verb and resource of the requests that ``after`` counts."""
        return self.user, self.verb, self.resource

    def __str__(self) -> str:
        if self.kind in HISTORY_TEXTS:
            namespace = f" in {self.resource}" if self.resource else ""
            return f"{self.user}{namespace} {HISTORY_TEXTS[self.kind]}"
        if self.kind in EDIT_KINDS:
            return f"{self.resource or DELETION} of {self.user}"
        if self.kind == EARLY_CHANGE:
            return f"{self.kind}: the change of step {self.through + 1} comes {self.wait_ms / 1000:g}s into step {self.after + 1}"
        if self.kind == STUCK_TERMINATION:
            return f"{self.kind}: Pod {self.child + 1} of those that are deleted in step {self.after + 1} stays for {self.seconds}s"
        what = "event" if self.verb == "watch" else self.verb
        place = f"step {self.after + 1}" if self.is_at_step else f"{what} {self.after + 1} of {self.resource}"
        duration = f", {'down ' if self.kind == DELETE_CHILD else ''}for {self.seconds}s" if self.seconds else ""
        span = f", until step {self.through + 1}" if self.through else duration
        lag = f", restarting on an apiserver {self.lag} revision(s) behind" if self.lag else ""
        child = f", child {self.child + 1} of {self.resource}" if self.kind in CHILD_KINDS else ""
        variant = VARIANT_TEXTS.get(self.variant, "")
        return f"{self.kind} at {place} ({self.user}{span}{lag}{child}{variant})"


Plan = tuple[Injection, ...]


class Replay(NamedTuple):
    """A decoded replay string."""

    seed: int
    plan: Plan
    finding_part: str  # the first wrong field of its finding, such as ``end-state/Secret/default/admin/missing``; may be empty


def first_of_each_form(plans: Iterable[Plan]) -> list[Plan]:
    """Return the first plan with a single fault of each ``Injection.form``. Edits are no faults."""
    firsts: dict[object, Plan] = {}
    for plan in plans:
        if len(plan) == 1 and plan[0].kind not in EDIT_KINDS:
            firsts.setdefault(plan[0].form, plan)
    return list(firsts.values())


def shifted(plan: Plan, like: Injection, count: int) -> Plan:
    """Return the plan with each fault moved ``count`` positions later, if it has the same target as the fault ``like``."""
    return tuple(each._replace(after=max(each.after + count, 0)) if each.target == like.target else each for each in plan)


def moved_plans(plan: Plan, candidates: Iterable[Plan]) -> list[Plan]:
    """Return the plans that ``plan`` may have become because the program has gained or lost requests, the nearest first.

    ``candidates`` are the plans that a new search of the program would begin with.
    """

    def distance(other: Plan) -> int:
        return sum(abs(one.after - two.after) + abs(one.lag - two.lag) + abs(one.child - two.child) for one, two in zip(plan, other))

    moved = [_moved_to(each, plan) for each in candidates if _shapes(each) == _shapes(plan[: len(each)])]
    varied = [variant for each in (plan, *moved) for variant in _with_later_faults_shifted(each)]
    others = (each for each in dict.fromkeys(moved + varied) if each != plan)
    return sorted(others, key=distance)[:MOVED_PLANS_MAX]


def _shapes(plan: Plan) -> list[object]:
    """Return for each fault what stays the same when it moves to another position."""
    return [(fault.form, fault.target, fault.through, bool(fault.lag)) for fault in plan]


def _moved_to(beginning: Plan, plan: Plan) -> Plan:
    """Return ``plan`` with ``beginning`` in place of its first faults. The remaining ones move as far as the first has."""
    offset = beginning[0].after - plan[0].after
    return beginning + shifted(plan[len(beginning) :], plan[0], offset)


def _with_later_faults_shifted(plan: Plan) -> Iterator[Plan]:
    """Yield the plan with the faults from the second on moved by one or two requests, then those from the third on, and so on."""
    for index in range(1, len(plan)):
        for offset in (1, -1, 2):
            yield plan[:index] + shifted(plan[index:], plan[index], offset)


def encode(seed: int, plan: Plan, finding_part: str = "") -> str:
    """Return the replay string of a run. It needs no quoting in a shell.

    Each fault is written as the fields of its ``Injection`` in order. A 0 is left empty, and empty fields at the end are dropped. So
    ``Injection("restart", "operator", after=2)`` with seed 0 gives ``v1:0+restart,operator,,,2``.
    """
    faults = (",".join(str(field or "") for field in each).rstrip(",") for each in plan)
    return "+".join([f"{REPLAY_FORMAT_VERSION}:{seed}", *faults]) + (FINDING_PREFIX + finding_part if plan and finding_part else "")


def decode(text: str, kinds: Container[str] | None = None) -> Replay:
    """Read a replay string. ``kinds`` replaces the kinds of fault of a cluster. Raises ValueError."""
    run, _, finding_part = str(text).strip().partition(FINDING_PREFIX)
    head, *entries = run.split("+")
    try:
        if not re.fullmatch(rf"{REPLAY_FORMAT_VERSION}:\d+", head):
            raise ValueError(head)
        return Replay(int(head.partition(":")[2]), tuple(_parse_injection(entry, kinds) for entry in entries), finding_part)
    except ValueError, TypeError:
        raise ValueError(
            f"replay is {text!r:.200}; expected the replay string of a Violation, which starts with {REPLAY_FORMAT_VERSION}:"
        ) from None


def _parse_injection(text: str, kinds: Container[str] | None) -> Injection:
    """Read one fault of a replay string: the four text fields of an ``Injection``, and then its numbers, separated by commas."""
    fields = text.split(",")
    injection = Injection(*fields[:4], *(int(each or 0) for each in fields[4:]))  # type: ignore[arg-type]
    cluster_kinds = STEP_KINDS + EDIT_KINDS if injection.is_at_step else (*all_kinds(), LOSE_LEASE, CONCURRENT_DELETE)
    if injection.kind not in (kinds or cluster_kinds):
        raise ValueError(injection.kind)
    return injection
