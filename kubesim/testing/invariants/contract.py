"""The decorators that register a check. A check yields one phrase for each violation; the name of its object is put before it."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import wraps
from typing import Any, NamedTuple

from kubesim.testing.invariants.rules import Rule
from kubesim.testing.invariants.state import State, Unknown, Write
from kubesim.types import Object

Problems = Iterator[str]
CREATE_POD, DELETE_POD, CREATE_CLAIM, WRITE_STATUS = "create pods", "delete pods", "create persistentvolumeclaims", "write status"


class Check(NamedTuple):
    """One invariant of a controller about the objects of a resource."""

    rule: Rule
    controller: str
    resource: str
    function: Callable[[State, Any], Iterable[str]]
    is_prompt: bool = False  # whether it holds as soon as the controller has no work in hand, whatever timers it has set
    despite: Collection[str] = ()  # the writes whose failure does not exempt the controller from a final check

    def problems(self, state: State, argument: Object | Write) -> list[str]:
        """Run the check. Afterwards, ``state.reads`` has what it has read."""
        state.reads.clear()
        try:
            problems = list(self.function(state, argument))
        except Unknown:
            return []
        except TypeError, AttributeError:
            if not _has_met_null(state, argument):
                raise
            return []
        return [] if problems and _has_met_null(state, argument) else problems

    def fails_an_instant_earlier(self, state: State, argument: Object | Write) -> bool:
        """Confirm a violation. The documentation leaves open whether a period includes its last instant."""
        if state.now_ns is None:
            return True
        state.now_ns -= 1
        problems = self.problems(state, argument)
        state.now_ns += 1
        return bool(problems)


def _has_met_null(state: State, argument: Object | Write) -> bool:
    """A user's client in this process can store None for an absent field. The checks read specs as a real apiserver stores them."""
    given = argument.new if isinstance(argument, Write) else argument
    return any(_has_null(each.get("spec", {})) for each in (given, state.subject or {}, *state.read_objects()))


def _has_null(value: object) -> bool:
    if isinstance(value, dict):
        return any(_has_null(each) for name, each in value.items() if name != "creationTimestamp")
    return any(map(_has_null, value)) if isinstance(value, list) else value is None


FINAL_CHECKS: list[Check] = []
AT_WRITES: dict[tuple[str, str, str], list[Check]] = defaultdict(list)  # by controller, resource and action


class Checks(NamedTuple):
    """Registers the checks of a controller that looks after the objects of ``resource``."""

    controller: str
    resource: str

    def final[Function: Callable[..., Any]](
        self, rule: Rule, resource: str = "", is_prompt: bool = False, despite: Collection[str] = ()
    ) -> Callable[[Function], Function]:
        """Call ``function(state, obj)`` for each object of an idle cluster. It must also hold if nodes are down or Pods cannot run."""

        def register(function: Function) -> Function:
            FINAL_CHECKS.append(Check(rule, self.controller, resource or self.resource, function, is_prompt, despite))
            return function

        return register

    def at_write[Function: Callable[..., Any]](self, rule: Rule, *actions: str, resource: str = "") -> Callable[[Function], Function]:
        """Call ``function(state, write)`` for each such write of the controller."""

        def register(function: Function) -> Function:
            check = Check(rule, self.controller, resource or self.resource, function)
            for action in actions:
                AT_WRITES[check.controller, check.resource, action].append(check)
            return function

        return register

    def at_child[Function: Callable[..., Any]](self, rule: Rule, *actions: str, resource: str = "pods") -> Callable[[Function], Function]:
        """Call ``function(state, owner, child)`` when the controller writes a child. One that it deletes is passed as it was before."""

        def register(function: Function) -> Function:
            @self.at_write(rule, *actions, resource=resource)
            @wraps(function)
            def check(state: State, write: Write) -> Iterable[str]:
                child = write.old if write.action == "delete" else write.new
                return () if state.subject is None else function(state, state.subject, child)

            return function

        return register

    def status[Function: Callable[..., Any]](self, rule: Rule) -> Callable[[Function], Function]:
        """Compare the status with the fields that ``function(state, obj)`` returns: finally, and when a reconcile writes nothing else."""

        def register(function: Function) -> Function:
            @self.final(rule, is_prompt=True, despite=(CREATE_POD, DELETE_POD, CREATE_CLAIM))
            @wraps(function)
            def check(state: State, obj: Object) -> Problems:
                return wrong_fields(obj.get("status") or {}, function(state, obj))

            @self.at_write(rule, "status")
            @wraps(function)
            def check_write(state: State, write: Write) -> Iterable[str]:
                return check(state, write.new) if not state.earlier and _changes_counts(write) else ()

            return function

        return register


def _changes_counts(write: Write) -> bool:
    """A write of a condition or of a hash collision leaves the other fields as stale as they were."""
    old, new = write.old.get("status") or {}, write.new.get("status") or {}
    return any(old.get(field, 0) != new.get(field, 0) for field in {*old, *new} - {"conditions", "collisionCount"})


def wrong_fields(actual: Object, expected: Object) -> Problems:
    """Compare some fields. An absent one equals any empty value."""
    for field, value in expected.items():
        found = actual.get(field)
        if found != value and (found or value):
            yield f"has {field} {found!r}; expected {value!r}"
