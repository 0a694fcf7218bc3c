"""Compare the keys in etcd at the end of a run of ``explore_quorum`` with those of the run without faults.

Unlike controllers, etcd's clients seldom converge: they loop forever, and race for locks. So only what is stable without faults is
compared:

- Keys without a lease are compared by value, but only if none of them changes any more after the test function has returned.
- Keys with a lease are only counted, by the pattern of their name. Patterns whose keys are still being created or deleted are left out.

A ``Finding`` is a failed check, and its ``places`` are what its name is made of.
"""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from typing import NamedTuple

from kubesim._core.store.records import KeyValue
from kubesim.quorum.aimed_faults import COMPACTOR_KEY
from kubesim.testing.search.report import DIFFERENCES_SHOWN_MAX, Finding

_PORT = re.compile(rb"(?:(?<=127\.0\.0\.1:)|(?<=localhost:))[3-6]\d{4}\b")  # a local port that the system has chosen, which varies


def key_pattern(key: bytes) -> str:
    """Return a key as a part of a replay string. Its numbers and lease IDs become ``N``, since a fault may change them."""
    # For example, ``locks/694d7a5c3e1f02`` becomes ``locks/N``. Characters that a replay string cannot have become "_".
    return re.sub(r"[^\w./-]", "_", re.sub(r"[0-9a-f]{12,}|\d+", "N", key.decode("ascii", "replace")))[:80] or "-"


class Keys(NamedTuple):
    """The value of each key without a lease, and how many keys with one each ``key_pattern`` has."""

    values: dict[bytes, bytes]
    leased: Counter[str]


class _Mismatch(NamedTuple):
    key: bytes
    problem: str  # "missing", "extra" or "value"
    expected: object
    found: object


def keys_of(records: Iterable[KeyValue], ignore: Sequence[str]) -> Keys:
    """Return the records whose keys match none of the shell patterns in ``ignore``."""
    kept = [each for each in records if each.key != COMPACTOR_KEY]  # the fault "compaction" writes that key itself
    for pattern in ignore:
        kept = [each for each in kept if not fnmatchcase(each.key, pattern.encode())]
    values = {_PORT.sub(b"PORT", each.key): _PORT.sub(b"PORT", each.value) for each in kept if not each.lease}
    return Keys(values, Counter(key_pattern(each.key) for each in kept if each.lease))


class ExpectedKeys:
    """The keys that stay the same without faults.

    ``first`` are the keys at the end of the scenario, ``last`` those some minutes later, and ``changes`` the writes in between.
    """

    def __init__(self, first: Keys, changes: Iterable[KeyValue], last: Keys) -> None:
        # None means that the values keep changing, and are not compared.
        self._values = first.values if first.values == last.values else None
        self._leased = first.leased
        # The patterns of the keys that are still being created or deleted after the scenario. In etcd, a new key has version 1.
        self._transient = {key_pattern(each.key) for each in changes if each.is_delete or each.version == 1}

    @property
    def gap(self) -> str:
        """A warning that says what is not compared, or ""."""
        if self._values is None:
            return (
                "the keys do not come to rest without faults, so their values are not compared. Check them with assertions in the "
                "scenario, invariants or a recorder"
            )
        is_empty = not self._values and self._leased.keys() <= self._transient
        return "no key is compared at the end, since each is deleted, ignored or short-lived" if is_empty else ""

    def compare(self, found: Keys) -> Finding | None:
        """Return a finding if the keys of a run differ."""
        mismatches = [*self._value_mismatches(found), *self._leased_mismatches(found)]
        if not mismatches:
            return None
        headline = "the end state differs from that of the run without faults (if a key may differ, list it in ignore)"
        lines = [f"  {key!r}: expected {old!r:.60}, found {new!r:.60}" for key, _, old, new in mismatches[:DIFFERENCES_SHOWN_MAX]]
        places = []
        for key, problem, _, _ in mismatches:
            name = key_pattern(key) if problem == "extra" else key.decode("ascii", "replace")  # an extra key may have a time in its name
            places.append((name, problem))
        return Finding("end-state", "\n".join([headline, *lines]), symptom=key_pattern(mismatches[0].key), places=places)

    def _value_mismatches(self, found: Keys) -> Iterable[_Mismatch]:
        """Yield each key without a lease that differs."""
        if self._values is None:
            return
        for key in sorted(self._values.keys() | found.values.keys()):
            old = self._values.get(key)
            new = found.values.get(key)
            if old != new:
                problem = "missing" if new is None else "extra" if old is None else "value"
                yield _Mismatch(key, problem, old, new)

    def _leased_mismatches(self, found: Keys) -> Iterable[_Mismatch]:
        """Yield each pattern of keys with a lease whose number of keys differs.

        One difference is allowed: a directory may have lost some keys and gained as many with another name. The name of such a key may be
        random, or be that of the winner of a race, as with ``leader/a`` and ``leader/b``.
        """
        expected = self._leased
        patterns = sorted((found.leased | expected).keys() - self._transient)
        new_keys: Counter[str] = Counter()  # by directory, the keys with a pattern that the run without faults lacks
        lost_keys: Counter[str] = Counter()  # by directory, the keys that this run lacks
        for pattern in patterns:
            if pattern in expected:
                lost_keys[_directory(pattern)] += max(expected[pattern] - found.leased[pattern], 0)
            else:
                new_keys[_directory(pattern)] += found.leased[pattern]
        for pattern in patterns:
            change = found.leased[pattern] - expected[pattern]
            is_renamed = 0 < new_keys[_directory(pattern)] == lost_keys[_directory(pattern)]
            if change and not is_renamed:
                problem = "missing" if change < 0 else "extra"
                yield _Mismatch(pattern.encode(), problem, f"{expected[pattern]} with a lease", found.leased[pattern])


def _directory(pattern: str) -> str:
    return pattern.rpartition("/")[0]
