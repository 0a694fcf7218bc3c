"""A prefetcher reaches what its plain twin reaches, in anything, and changes nothing."""

import sys
from collections.abc import Iterator
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from kubesim._core.support.prefetch import Prefetcher


class Slotted:
    __slots__ = ("a", "unset")

    @property
    def b(self) -> None:
        raise AssertionError("a property was called")


class Heir(Slotted):
    __slots__ = ("c",)

    def __init__(self, a: Any, c: Any) -> None:
        self.a, self.c = a, c


def plainly_reached(obj: Any, names: list[str]) -> Iterator[Any]:
    """The plain twin, for one path."""
    if obj is None:
        return
    yield obj
    if not names:
        return
    parts = {"a": obj.a, "c": obj.c} if isinstance(obj, Heir) else dict(enumerate(obj)) if isinstance(obj, list | tuple) else obj
    if isinstance(parts, dict):
        for part in parts.values() if names[0] == "*" else [parts.get(names[0])]:
            yield from plainly_reached(part, names[1:])


def holders(parts: Any) -> Any:
    return st.lists(parts, max_size=3) | st.tuples(parts, parts) | st.dictionaries(st.sampled_from("abc"), parts)


def paths(*names: str) -> Any:
    return st.lists(st.lists(st.sampled_from(names), min_size=1, max_size=4), min_size=1, max_size=4)


LEAVES = st.none() | st.integers() | st.text(max_size=3)
PLAIN = st.tuples(st.recursive(LEAVES, holders, max_leaves=12), paths("a", "b", "*"))
HEIRS = st.recursive(LEAVES, lambda parts: holders(parts) | st.builds(Heir, parts, parts), max_leaves=12)
SLOTTED = st.tuples(HEIRS, paths(*"abc", "unset"))


@given(PLAIN | SLOTTED)
def test_paths_lead_where_the_twin_goes(drawn: tuple[Any, list[list[str]]]) -> None:
    obj, ways = drawn
    reached = Prefetcher(*map(".".join, ways)).reached(obj)
    assert {id(each) for each in reached} == {id(each) for names in ways for each in plainly_reached(obj, names)}


def test_a_walk_is_bounded_and_keeps_nothing() -> None:
    ring: list[Any] = []
    ring += [ring] * 30
    before = sys.getrefcount(ring)
    assert 30 < len(Prefetcher("*.*.*.*.*").reached(ring)) <= 1024
    assert sys.getrefcount(ring) == before
    assert len(Prefetcher("*").reached(list(range(1000)))) == 1


@given(st.integers(0, 70), st.integers(0, 70))
def test_each_iterates_as_a_list_does_that_is_cut_meanwhile(count: int, left: int) -> None:
    def seen_by(iterate: Any) -> list[int]:
        objects, seen = [{"a": number} for number in range(count)], []
        for obj in iterate(objects):
            seen.append(obj["a"])
            del objects[left:]
        return seen

    assert seen_by(Prefetcher("a").each) == seen_by(iter)
