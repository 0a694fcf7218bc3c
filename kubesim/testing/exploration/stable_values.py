"""Find a random value, such as a password, that a controller generates a second time after a fault.

``explore`` compares the objects of a run with faults with those of a run without. That cannot show this bug, because a random value differs
between any two runs. But it is a bug, since whatever has read the first value still uses it.

So this module looks at the *history* of each field: the values that the controllers wrote to it during one run. A field is reported if it
has one value without faults, a different one for each seed, and two values in the run with faults.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from kubesim.api import meta
from kubesim.testing.exploration import symptoms, trace
from kubesim.testing.exploration.normalizer import COPY_CHARS_MIN, TIME_LIKE
from kubesim.testing.exploration.state import State
from kubesim.testing.search.report import Finding

LENGTH_TOLERANCE = 0.1  # a replacement has about the same length; other text, such as an error message, is no new password


class _Field(NamedTuple):
    """A field of an object, by the kind and the ``namespace/name`` of the object, and the path within it."""

    kind: str
    name: str  # empty for any object of the kind
    path: str


class _History(NamedTuple):
    """The distinct values that the controllers wrote to one field of one object."""

    field: _Field
    object_name: str
    values: list[str]


class StableValues:
    """The long text fields that keep their first value in the run without faults, which ends in ``reference``.

    Args:
        reference: The end state of the run without faults.
        variations: Returns the end states of such runs with other seeds, which show the fields that are generated.
        later: Returns the end state of such a run an hour later, which shows the fields that a timer replaces.
    """

    def __init__(self, reference: State, variations: Callable[[], Sequence[State]], later: Callable[[], State]) -> None:
        self._reference = reference
        self._variations = variations
        self._later = later
        self._histories = _by_field(reference)

    def find_replaced(self, state: State) -> Finding | None:
        """Find a field that keeps one generated value without faults, but got a second value in the run that led to ``state``."""
        for history in _histories(state, versions_min=2):
            if len(history.values) == 1:
                continue
            field = history.field if history.field in self._histories else history.field._replace(name="")  # the name may be generated
            if self._is_replaced(field, history.values, state):
                summary = f"{field.path} of {history.object_name} is generated again; the run without faults keeps its first value"
                places = [(symptoms.object_of(state.normalize(history.object_name)), field.path)]
                return Finding("replaced", summary, symptom=f"{field.kind}.{field.path}", places=places)
        return None

    def _is_replaced(self, field: _Field, values: list[str], state: State) -> bool:
        """Whether a field's ``values`` show that a generated value was replaced.

        That takes a field that keeps one value without faults, also for another hour, and that differs between variations. At least two of
        ``values`` must have about the length of that value.
        """
        expected = self._histories.get(field)
        if not expected or not _is_stable(expected):
            return False
        length = len(expected[0].values[0])
        similar_values = {state.normalize(each) for each in values if abs(len(each) - length) <= LENGTH_TOLERANCE * length}
        if len(similar_values) < 2:
            return False
        # The remaining checks come last, since they may need further runs.
        values_of_runs = {_normalized(each, field) for each in (self._reference, *self._variations())}
        is_generated = len(values_of_runs - {frozenset()}) > 1  # a run that never wrote the field does not count
        return is_generated and _is_stable(_by_field(self._later()).get(field, ()))


def _is_stable(histories: Sequence[_History]) -> bool:
    return all(len(each.values) == 1 for each in histories)


def _normalized(state: State, field: _Field) -> frozenset[str]:
    """Return all values that a field had in one run, with the generated names in them replaced by wildcards."""
    return frozenset(state.normalize(value) for each in _by_field(state).get(field, ()) for value in each.values)


def _by_field(state: State) -> dict[_Field, list[_History]]:
    """Group the histories by field. Each is listed twice: for its object, and for any object of its kind."""
    found = defaultdict(list)
    for history in _histories(state):
        found[history.field].append(history)
        found[history.field._replace(name="")].append(history)
    return dict(found)


def _histories(state: State, versions_min: int = 1) -> Iterator[_History]:
    """Yield the history of each long text field, other than a time or a node's name, of objects with at least ``versions_min`` writes."""
    versions = defaultdict(list)
    for write in state.trace.controller_writes:
        versions[write.uid].append(write.obj)
    nodes = {meta.name_of(node) for node in state.objects["nodes"]}
    for objects in (each for each in versions.values() if len(each) >= versions_min):
        values: dict[str, dict[str, None]] = defaultdict(dict)  # by path, an ordered set of its values
        for obj in objects:
            for path, value in dict(state.ignore.fields(obj)).items():
                if isinstance(value, str) and len(value) >= COPY_CHARS_MIN and value not in nodes:
                    values[path][value] = None
        for path, seen in values.items():
            if not all(map(TIME_LIKE.search, seen)):
                yield _History(_Field(objects[0]["kind"], meta.key_of(objects[0]), path), trace.display_name(objects[0]), [*seen])
