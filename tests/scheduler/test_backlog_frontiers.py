"""The search of a long sequence, whose subtrees have frontiers, finds what a plain scan finds, and enters few slots."""

from random import Random
from typing import NamedTuple

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from kubesim._core.scheduler.availability import AFTER_PREEMPTION, FREE
from kubesim._core.scheduler.backlog import NO_SLOT, RETRY, Backlog
from kubesim._core.scheduler.gang_room import UNLIMITED, Refusals, Role
from kubesim._core.scheduler.placement import Demand
from tests.scheduler.builders import node, pod
from tests.scheduler.test_backlog_search import (
    FIRST_CLASS,
    NODES,
    FixedClasses,
    add_class,
    new_engine,
    plain_counts,
    plain_room,
    random_mask,
    waiting_gang,
)

PRIORITY = 5
MIB = 2**20
ALL_NODES = bytes([UNLIMITED] * NODES)
WARM_UP_SEARCHES = 20  # enough for a sequence to get its frontiers


class Entry(NamedTuple):
    millicores: int
    mebibytes: int
    copies: int = 1
    class_number: int = FIRST_CLASS


class LongQueue:
    """One sequence that waits for six nodes with 4 to 9 cores and 8 GiB."""

    def __init__(self):
        self.engine = new_engine()
        self.backlog = Backlog(self.engine.profile_set.availability, FixedClasses(), "GpuDevices")
        self.sequence = NO_SLOT
        self.entries = {}
        add_class(self.backlog, ALL_NODES, FREE)
        self.backlog.changes.read_logs()

    def append(self, entry):
        slot = self.backlog.new_slot(Demand([0, 1], [entry.millicores, entry.mebibytes * MIB]), entry.copies)
        self.backlog.assign(slot, entry.class_number)
        self.sequence = self.backlog.joined(self.sequence, slot)
        self.entries[slot] = entry
        return slot

    def append_gang(self, millicores, count, refusals):
        role = Role(FIRST_CLASS, False, Demand([0], [millicores]), 0, (), UNLIMITED, count)
        slot = waiting_gang(self.backlog, self.engine, [role], 0, refusals)
        self.sequence = self.backlog.joined(self.sequence, slot)
        return slot

    def take(self, since=0):
        self.backlog.round += 1
        before, slot, after = self.backlog.cut(self.sequence, PRIORITY, since)
        self.sequence = self.backlog.joined(before, after)
        if slot != NO_SLOT:
            self.backlog.release(slot)
            self.entries.pop(slot, None)
        return slot

    def warm_up(self):
        """Search in vain, and return how many slots the last search has entered."""
        for _ in range(WARM_UP_SEARCHES):
            former_count = self.backlog.visit_count
            assert self.take() == NO_SLOT
        return self.backlog.visit_count - former_count

    def leave_room(self, row, millicores, mebibytes, priority=9):
        """Replace the Pod of a node with one that leaves this much free."""
        for uid in list(self.engine.table.pods[row]):
            self.engine.cache.remove(uid)
        filler = pod(f"filler{row}", f"{4000 + 1000 * row - millicores}m", f"{8192 - mebibytes}Mi", priority=priority)
        self.engine.schedule(filler, node_name=f"n{row}")

    def scan(self, changed_row):
        """Yield the slots that a plain scan would retry."""
        rooms = [plain_room(self.engine, row, PRIORITY).tolist() for row in range(NODES)]
        for slot, entry in self.entries.items():
            millicores, memory, *_ = rooms[changed_row][self.backlog.plane_C[entry.class_number]]
            if entry.millicores <= millicores and entry.mebibytes * MIB <= memory:
                counts = plain_counts(self.backlog, rooms, entry.class_number, [entry.millicores, entry.mebibytes * MIB, 0, 1])
                if counts[changed_row] and sum(counts) >= entry.copies:
                    yield slot


def draw_entry(rng, class_numbers, sizes, spread):
    """An entry that needs more cores needs less memory. With a small ``spread``, few entries cover another, and bounds must be merged."""
    millicores = rng.randrange(1, 4000)
    return Entry(millicores, 4000 - millicores + rng.randrange(spread), rng.choice(sizes), rng.choice(class_numbers))


@settings(phases=[Phase.generate], max_examples=max(settings().max_examples // 10, 8))
@given(seed=st.integers(0, 2**32))
def test_a_long_sequence_is_cut_where_a_plain_scan_stops(seed):
    rng = Random(seed)
    queue = LongQueue()
    for plane in (FREE, FREE, AFTER_PREEMPTION) * 22:
        add_class(queue.backlog, random_mask(rng), plane)
    class_numbers = rng.choice([[2], [2, 3, 4, 5], [61, 62, 66]])  # high numbers share one bit in a set of classes
    mix = (class_numbers, rng.choice([[1], [1, 2, 3]]), rng.choice([1, 30, 1000]))
    for _ in range(600):
        queue.append(draw_entry(rng, *mix))
    for _ in range(200):
        since = queue.backlog.clock
        row = rng.randrange(NODES)
        # The room just suffices for one entry, or just does not.
        target = rng.choice(list(queue.entries.values()))
        shortage = rng.choice([0, 1, 1000])
        queue.leave_room(row, target.millicores, max(target.mebibytes - shortage, 0), priority=rng.choice([0, 9, 9, 9]))
        expected = next(queue.scan(row), NO_SLOT)
        assert queue.take(since) == expected
        if rng.random() < 0.1:
            queue.append(draw_entry(rng, *mix))


def of_two_families(rng):
    return rng.choice([Entry(rng.randrange(9001, 9999), rng.randrange(1, 99)), Entry(rng.randrange(1, 99), rng.randrange(8193, 9999))])


def of_gang_sizes(rng):
    return rng.choice([Entry(8000, 1, copies=3), Entry(5000, 1, copies=6)])


def hopeless_queue(draw=of_two_families):
    rng = Random(1)
    queue = LongQueue()
    for _ in range(1000):
        queue.append(draw(rng))
    return queue


@pytest.mark.parametrize("draw", [of_two_families, of_gang_sizes])
def test_a_sequence_whose_minimum_fits_is_skipped_if_none_of_its_entries_does(draw):
    assert hopeless_queue(draw).warm_up() == 0


def test_a_slot_that_must_be_retried_is_found_below_a_frontier():
    queue = hopeless_queue()
    queue.warm_up()
    queue.backlog.assign(500, RETRY)
    assert queue.take() == 500


def test_a_class_that_loses_its_mask_is_found_below_a_frontier():
    queue = hopeless_queue()
    queue.warm_up()
    queue.backlog.masks_C[FIRST_CLASS] = None
    assert queue.take() == 0


def test_a_search_goes_on_when_the_nodes_gain_a_resource():
    queue = hopeless_queue()
    slot = queue.append(Entry(9000, 8193))
    queue.warm_up()
    queue.engine.add_node(node("n0", cpu="4", memory="8Gi", extra={"example.com/dongle": "1"}))
    assert queue.warm_up() == 0
    queue.engine.add_node(node("n5", cpu="9", memory="8193Mi"))
    assert slot in iter(queue.take, NO_SLOT)


def hopeless_gangs(family_count):
    queue = LongQueue()
    families = [Refusals() for _ in range(family_count)]
    for number in range(1000):
        queue.append_gang(8000, 3, families[number % family_count])
    return queue, families


def test_the_gangs_to_which_a_refusal_applies_are_skipped():
    queue, _ = hopeless_gangs(family_count=3)
    assert queue.warm_up() < 60


@pytest.mark.parametrize("family_count", [3, 500])
def test_a_gang_that_is_easier_than_the_refused_ones_is_found(family_count):
    queue, families = hopeless_gangs(family_count)
    queue.leave_room(5, 0, 0)
    slot = queue.append_gang(8000, 2, families[0])
    for number in range(200):
        queue.append_gang(8000, 3, families[number % family_count])
    queue.warm_up()
    queue.leave_room(5, 8000, 0)
    assert queue.take() == slot
