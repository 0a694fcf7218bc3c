"""The inputs of test_store_machine.py: strategies for the machine's rules, and long histories of the same rules from a seed."""

from inspect import signature
from random import Random
from typing import NamedTuple

from hypothesis import strategies as st

from kubesim.testing.generate.choices import OneOf
from tests.property.etcd.steps import swarm
from tests.property.seeded import drawing

# Few short keys, so that histories meet; long shared prefixes and zero bytes, where an ordered index goes wrong.
ANY_KEY = st.one_of(
    st.sampled_from([b"a", b"b", b"ab", b"a\0", b"a\0\0", b"\0", b"\xff", b"\xff\xff"]),
    st.binary(min_size=1, max_size=3),
    st.integers(0, 40).map(lambda n: b"/registry/pods/default/web-%04d" % n),
    st.integers(0, 40).map(lambda n: b"/registry/pods/default/web-0000-0000-%d" % n),
)
# Each history has a few keys of its own, so that one key is often deleted and created again.
KEYS = st.shared(st.lists(ANY_KEY, min_size=1, max_size=6)).flatmap(st.sampled_from)
RANGE_ENDS = st.one_of(st.none(), st.just(b"\0"), KEYS, ANY_KEY)
LEASES = st.sampled_from([0, 0, 0, 7, -1])
OFFSET_VALUES = (0, 0, 0, None, -1, 1)
OFFSETS = st.sampled_from(OFFSET_VALUES)
AGES = st.integers(-1, 12)
WRITE_WEIGHTS = {"put": 8, "put_if": 2, "delete": 4, "delete_if": 1, "delete_range": 1, "begin": 1, "commit": 3, "compact": 2, "trim": 3}
READ_WEIGHTS = {"range": 5, "get": 2, "changes": 2, "changes_by_key": 2, "keys_with_lease": 1, "listen": 1, "dump_and_load": 0.5}


class Call(NamedTuple):
    rule: str
    arguments: dict

    def __str__(self):
        arguments = ", ".join(f"{name}={value!r}" for name, value in self.arguments.items())
        return f"state.{self.rule}({arguments})"


def long_history(machine_class, seed):
    """Return 150 calls of the machine's rules, on at most five keys."""
    rng = Random(seed)
    draw = drawing(seed)
    key = OneOf(*rng.sample([b"\0", b"a", b"a\0", b"ab", b"b", b"\xff"], rng.randint(1, 5)))
    arguments = {
        "key": key,
        "others": [key, key],
        "range_end": OneOf(None, b"\0", key, key),
        "lease": OneOf(0, 0, 7, -1),
        "offset": OneOf(*OFFSET_VALUES),
        "age": OneOf(-1, 0, 0, 1, 2, 3, OneOf(*range(12)), OneOf(*range(40))),
        "limit": OneOf(0, 1, 2, 3),
        "count": OneOf(1, 2, 5),
        "steps_max": OneOf(1, 5, 10_000),
        "near_compaction": OneOf(False, True),
        "in_slices": OneOf(False, True),
    }
    weights = WRITE_WEIGHTS | READ_WEIGHTS
    parameters = {rule: list(signature(getattr(machine_class, rule)).parameters)[1:] for rule in weights}
    return [Call(rule, {name: draw(arguments[name]) for name in parameters[rule]}) for rule in swarm(rng, weights, 150)]


def queue_history(seed):
    """Return calls that fill several leaves of the index, delete the first keys as a job queue does, and read in between."""
    rng = Random(seed)

    def draw_reads(revision_count):
        bounds = [b"a", b"a500", b"b", b"b%03d" % rng.randrange(1000), b"c"]
        for _ in range(4):
            span = {"key": rng.choice(bounds), "range_end": rng.choice([*bounds, b"\0"]), "near_compaction": False}
            age = rng.choice((0, 1, rng.randrange(revision_count)))
            yield Call("range", span | {"age": age, "limit": rng.choice((0, 1, 5))})
            yield Call("changes_by_key", span | {"age": age, "steps_max": rng.choice((50, 10_000))})

    everything = {"key": b"a", "range_end": b"\0", "near_compaction": False}
    few_keys = {"key": b"a000", "range_end": b"a010", "near_compaction": False}
    return [
        *(Call("put_many", {"prefix": prefix, "count": 300, "lease": rng.choice((0, 7))}) for prefix in rng.sample([b"a", b"b"], 2)),
        *draw_reads(600),
        Call("delete_range", {"key": b"a", "range_end": b"b%03d" % rng.randrange(900)}),
        Call("put", {"key": b"c", "lease": 0}),
        *draw_reads(600),
        *(Call("range", everything | {"age": age, "limit": 1}) for age in (0, 1, 2)),
        Call("range", few_keys | {"age": 600, "limit": 1}),
        *(Call("changes_by_key", few_keys | {"age": 600, "steps_max": steps_max}) for steps_max in (1, 10_000)),
        Call("put", {"key": b"a%03d" % rng.randrange(1000), "lease": 0}),
        *draw_reads(600),
        Call("compact", {"age": 2, "in_slices": rng.random() < 0.5}),  # at the revision of the deletes
        Call("changes_by_key", everything | {"age": 3, "steps_max": 10_000}),
        Call("compact", {"age": 1, "in_slices": False}),
        *draw_reads(2),
    ]
