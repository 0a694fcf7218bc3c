"""Finds the names and field values that a controller generates at random or from the clock, so that ``explore`` does not report them.

A generated value may be anything, but it must be used consistently. For example, if a Secret has a random password, and a ConfigMap
contains that password in every run without faults, then the Secret's field is a *source* and the ConfigMap's a *copy*. A run with faults
in which the two differ has a bug.

Names are handled first. Objects whose names differ between the runs are paired, and a ``NamePattern`` replaces the differing part with a
wildcard. An ``EntryPattern`` does the same for the names of list entries. The fields that still differ form the *mask* of ignored values.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cache, partial
from itertools import permutations
from posixpath import commonprefix

from kubesim.api import meta
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.normalizer import COPY_CHARS_MIN, TIME_LIKE, EntryPattern, NamePattern, as_literals
from kubesim.testing.exploration.state import Mask, ObjectField, Patterns, State
from kubesim.testing.search.difference import CopyOf, Difference, FieldChange, Values

Entries = defaultdict[str, list[str]]  # the paths of list entries by that of their list, as in {"spec.ports": ["spec.ports[http]"]}


class GeneratedValues:
    """The random names and values of a scenario. ``reference`` and ``variations`` are the end states of its runs without faults."""

    def __init__(self, reference: State, variations: Sequence[State]) -> None:
        end_states = [reference, *variations]
        self._name_patterns = name_patterns(reference, variations)
        self._entry_patterns = _entry_patterns(*map(self.with_name_patterns, end_states))
        # The paths of the generated fields depend on the patterns, so they are learnt once for each combination of those.
        self._fields_under = cache(partial(_GeneratedFields, end_states))

    def with_name_patterns(self, state: State) -> State:
        """Return ``state`` with the names that ``differences`` uses for its objects, such as "Secret default/db-*"."""
        return state.with_name_patterns(self._name_patterns)

    def source_values(self, state: State) -> dict[ObjectField, list[str]]:
        """Return the generated values in ``state`` that cannot occur elsewhere by chance."""
        state = self.with_name_patterns(state)
        return {field: _values(state, field) for field in self._fields_under(self._name_patterns).sources}

    def differences(self, expected: State, found: State) -> list[Difference]:
        """Return how two states differ, beyond what is generated."""
        differences = self._fields_under(self._name_patterns).differences(expected, found)
        # A wildcard hides which entry has which value, and changes the name of a finding. So only a list that needs one gets it.
        needed = tuple(pattern for pattern in self._entry_patterns if any(_has_renamed_entry(each, pattern) for each in differences))
        return self._fields_under(self._name_patterns + needed).differences(expected, found) if needed else differences


class _GeneratedFields:
    """The fields whose values differ between the ``end_states`` of the runs without faults, once ``patterns`` have replaced the names.

    Attributes:
        sources: Those of the fields whose copies can be recognized.
    """

    def __init__(self, end_states: Sequence[State], patterns: Patterns) -> None:
        self._patterns = patterns
        states = [each.with_name_patterns(patterns) for each in end_states]
        self._mask = _mask_of(*states)

        # Among the generated fields that are always set, find the pairs in which one contains the value of the other in every run.
        fields = sorted(self._mask.required)
        values_by_run = {field: [_values(state, field) for state in states] for field in fields}
        self.sources = _find_sources(values_by_run, states[0])
        self._copied_fields = [
            (source, copy)
            for source, copy in permutations(fields, 2)
            if source in self.sources and all(map(_is_copied, values_by_run[source], values_by_run[copy]))
        ]

    def differences(self, expected: State, found: State) -> list[Difference]:
        """Return how two states differ outside these fields. If they do not, return the copies that differ from their sources."""
        expected = expected.with_name_patterns(self._patterns)
        found = found.with_name_patterns(self._patterns)
        return compare(expected, found, Mode.PLAIN, mask=self._mask) or list(self._broken_copies(expected, found))

    def _broken_copies(self, expected: State, found: State) -> Iterator[Difference]:
        """Yield a difference for each field that should contain a copy of a generated value, but has another value."""
        reported: set[ObjectField] = set()
        for source, copy in self._copied_fields:
            source_name, source_path = source
            copy_name, copy_path = copy
            copies = _values(found, copy)
            is_broken = copies and not _is_copied(_values(found, source), copies)
            # Two fields with equal values are copies of each other. Report such a pair only once.
            if is_broken and not {source, copy} <= reported:
                reported |= {source, copy}
                expected_value = CopyOf(f"a copy of {source_path} of {source_name}")
                change = FieldChange(copy_path, (expected_value,), tuple(value for _, value in found.values(*copy)))
                expected_objects, found_objects = ([obj for obj, _ in each.values(*copy)] for each in (expected, found))
                yield Difference(copy_name, expected_objects, found_objects, [change])


def _entry_patterns(reference: State, *variations: State) -> list[EntryPattern]:
    """Find the lists in which a variation has an entry of another name in place of one of the reference."""
    generated_entries: dict[ObjectField, list[str]] = defaultdict(list)  # those of the reference, by the object and the path of their list
    for state in variations:
        for difference in compare(reference, state, Mode.PLAIN):
            lost, added = _unpaired_entries(difference)
            for list_path in sorted(lost.keys() & added.keys()):
                generated_entries[difference.name, list_path] += lost[list_path]
    patterns = []
    for (name, list_path), generated in generated_entries.items():
        all_fields = (field for fields in reference.fields_of(name) for field in fields.items())
        fixed = tuple(each for each in _entries(all_fields)[list_path] if each not in generated)
        patterns.append(EntryPattern(name, list_path, fixed))
    return patterns


def _has_renamed_entry(difference: Difference, pattern: EntryPattern) -> bool:
    """Whether each side has an entry with a generated name in the pattern's list, which the other side lacks."""
    if difference.name != pattern.object_name:
        return False
    lost, added = (set(each[pattern.list_path]).difference(pattern.fixed) for each in _unpaired_entries(difference))
    return bool(lost and added)


def _unpaired_entries(difference: Difference) -> tuple[Entries, Entries]:
    """Return the list entries that are only expected, and those that are only found."""
    lost = _entries((path, expected) for path, expected, found in difference.fields if not found)
    added = _entries((path, found) for path, expected, found in difference.fields if not expected)
    return lost, added


def _entries(fields: Iterable[tuple[str, Values]]) -> Entries:
    """Return the list entries whose field ``name`` is among ``fields``, such as ``spec.ports[http].name``."""
    entries: Entries = defaultdict(list)
    for path, (value, *_) in fields:
        if path.endswith(ending := f"[{value}].name"):
            entries[path.removesuffix(ending)].append(path.removesuffix(".name"))
    return entries


def _mask_of(reference: State, *variations: State) -> Mask:
    """Return the fields that have another value in some variation. Those that are set in all runs are required."""
    changed = set()
    sometimes_unset = set()
    for state in variations:
        for difference in compare(reference, state, Mode.PLAIN):
            for path, old, new in difference.fields:
                if old and new:
                    changed.add((difference.name, path))
                else:
                    sometimes_unset.add((difference.name, path))
    return Mask(any_value=changed, required=changed - sometimes_unset)


def _find_sources(values_by_run: dict[ObjectField, list[list[str]]], reference: State) -> list[ObjectField]:
    """Return the fields whose copies can be recognized. ``values_by_run`` has each field's values in each run.

    Timestamps and node names are never sources, since they can be equal by chance.
    """
    nodes = {meta.name_of(node) for node in reference.objects["nodes"]}
    sources = []
    for field, runs in values_by_run.items():
        values = [value for run in runs for value in run]
        is_distinctive = all(len(each) >= COPY_CHARS_MIN and each not in nodes for each in values)
        if is_distinctive and not all(map(TIME_LIKE.search, values)):
            sources.append(field)
    return sources


def _is_copied(originals: list[str], copies: list[str]) -> bool:
    """Whether each of ``originals`` is a part of one of ``copies``."""
    return all(any(original in copy for copy in copies) for original in originals)


def _values(state: State, field: ObjectField) -> list[str]:
    """Return the values of a field in all objects of that name, as strings without the quotes around them."""
    return [as_literals([value]).strip("'\"") for _, value in state.values(*field)]


def name_patterns(reference: State, variations: Sequence[State]) -> tuple[NamePattern, ...]:
    """Infer the patterns of the random names that a controller generates. Objects of two runs are paired in creation order."""
    patterns = set()
    for resource, reference_names in reference.controller_chosen_names.items():
        names_by_variation = [each.controller_chosen_names.get(resource, []) for each in variations]
        # The names that every run has are not generated, even if they happen to match a pattern.
        fixed_names = frozenset(reference_names).intersection(*names_by_variation)
        for variation_names in names_by_variation:
            lost_names = [name for name in reference_names if name not in variation_names]
            new_names = [name for name in variation_names if name not in reference_names]
            patterns |= {NamePattern(resource, *_split_names(*pair), fixed_names) for pair in zip(lost_names, new_names)}
    # A ``State`` uses the first pattern that matches a name. Prefer the most general: that with the least fixed text. The rest breaks ties.
    return tuple(sorted(patterns, key=lambda each: (len(each.prefix + each.suffix), each.resource, each.prefix, each.middle, each.suffix)))


def _split_names(one: str, two: str) -> tuple[str, str, str]:
    """Return the common prefix of two names, a regular expression for the middle, and their common suffix, split at ``-`` or ``.``.

    ``db-x7k2-tls`` and ``db-x9aa-tls`` give ``db-``, ``[^-.]{4}`` and ``-tls``.
    """
    prefix = re.sub(r"[^-.]*$", "", commonprefix([one, two]))  # without a last, partly equal word
    rests = one.removeprefix(prefix), two.removeprefix(prefix)
    common_end = commonprefix([each[::-1] for each in rests])[::-1]
    suffix = re.sub(r"^[^-.]*", "", common_end)  # without a first, partly equal word
    # Each word of the middle stands for any word of its length.
    middle_patterns = {re.sub(r"[^-.]+", lambda word: f"[^-.]{{{len(word[0])}}}", each.removesuffix(suffix)) for each in rests}
    middle = middle_patterns.pop() if len(middle_patterns) == 1 else ".+"  # any text, if the lengths of the words differ
    return prefix, middle, suffix
