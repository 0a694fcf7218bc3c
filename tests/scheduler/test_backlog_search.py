"""The compiled parts of the backlog against plain ones: the room of a node, the search of a sequence, and shared rejections."""

from random import Random

import numpy as np
import pytest

from kubesim._core.scheduler.availability import AFTER_PREEMPTION, FREE
from kubesim._core.scheduler.backlog import GANGS, NO_SLOT, RETRY, Backlog
from kubesim._core.scheduler.changes import LOG_ENTRIES_MAX, ChangeLog, RowChanges
from kubesim._core.scheduler.gang_room import UNLIMITED, Refusals, Role, WaitingGang
from kubesim._core.scheduler.placement import Demand
from kubesim.scheduler import SchedulingEngine
from tests.scheduler.builders import node, pod

NODES, GPU_COLUMN = 6, -2
FIRST_CLASS = GANGS + 1


class FixedClasses:
    def refresh(self):
        pass

    def drop_class(self, number):
        pass


def new_engine(**options):
    engine = SchedulingEngine(**options)
    for number in range(NODES):
        engine.add_node(node(f"n{number}", cpu=str(4 + number), memory="8Gi", labels={"odd": str(number % 2)}))
    return engine


def random_pod(rng, name, **spec):
    return pod(name, str(rng.randrange(1, 10)), f"{rng.randrange(1, 6)}Gi", **spec)


def disturb(engine, rng, name):
    new = random_pod(rng, name, priority=rng.choice([0, 5, 9]))
    if engine.cache.pods and rng.random() < 0.35:
        engine.cache.remove(rng.choice(list(engine.cache.pods)))
    elif not engine.schedule(new).node_name and rng.random() < 0.3:
        engine.nominator.remove(next(iter(engine.nominator), ""))
        engine.nominate(new, f"n{rng.randrange(NODES)}")


def plain_room(engine, row, priority):
    table = engine.table

    def total(pods):
        return sum((np.array([*(each.facts.requests.real.get(name, 0) for name in table.columns), 1]) for each in pods), np.array(0))

    free = np.array([*table.allocatable_NR[row, : len(table.columns)], table.pod_count_max_N[row]]) - total(table.pods[row].values())
    free = free - total(each for each in engine.nominator.on(table.names[row]) if each.facts.priority >= priority)
    return np.maximum([free, free + total(each for each in table.pods[row].values() if each.facts.priority < priority)], 0)


def test_the_room_follows_pods_and_nominations():
    rng, engine = Random(1), new_engine()
    for step in range(200):
        disturb(engine, rng, f"p{step}")
        row = rng.randrange(NODES)
        assert (
            np.delete(engine.profile_set.availability.of(5, [row])[0], GPU_COLUMN, axis=1).tolist() == plain_room(engine, row, 5).tolist()
        )
    with pytest.raises(IndexError, match="row 99"):
        engine.profile_set.availability.of(5, [99])


def test_the_room_after_preemption_follows_a_growing_table():
    rng, engine = Random(3), new_engine()
    for step in range(150):
        if step % 40 == 19:
            engine.add_node(node(f"extra{step}", extra={f"example.com/r{step}": "4"}))
            engine.schedule(pod(f"user{step}", "1", extra={f"example.com/r{step}": "1"}))
        for number in range(200 if step == 120 else 0):
            engine.add_node(node(f"more{number}"))
        disturb(engine, rng, f"p{step}")
        row, priority = rng.randrange(min(engine.row_count, 12)), rng.choice([1, 9, 10])
        room = np.delete(engine.profile_set.availability.of(priority, [row])[0], GPU_COLUMN, axis=1)
        assert room.tolist() == plain_room(engine, row, priority).tolist()


def test_changed_rows_are_listed_once_and_the_latest_first():
    rng, engine = Random(3), new_engine()
    changes, history = RowChanges(engine.table, ()), []
    for _ in range(200):
        rows = rng.choices(range(NODES), k=rng.randrange(3))
        changes.mark(rows)
        history += [(changes.clock, row) for row in rows]
        since = rng.randrange(max(0, changes.clock - 6), changes.clock + 1)
        assert changes.since(since) == list(dict.fromkeys(row for clock, row in reversed(history) if clock > since))


def test_a_full_log_marks_all_rows_only_for_a_reader_that_lags():
    table, log = new_engine().table, ChangeLog()
    current, lagging = RowChanges(table, (log,)), RowChanges(table, (log,))
    lagging.read_logs()
    log.extend([1] * LOG_ENTRIES_MAX)
    current.read_logs()
    log.append(2)
    for reader, rows in ((current, [2]), (lagging, list(range(NODES)))):
        clock = reader.clock
        reader.read_logs()
        assert reader.since(clock) == rows


def add_class(backlog, mask, plane):
    backlog.masks_C.append(mask)
    backlog.counts_C.append(0)
    backlog.plane_C.append(plane)
    backlog.is_local_C.append(False)


def test_nominated_pods_are_found_without_examining_useless_rows_again():
    backlog = Backlog(new_engine().profile_set.availability, FixedClasses(), "GpuDevices")
    add_class(backlog, bytes(NODES), FREE)
    backlog.changes.read_logs()
    sequence, since = NO_SLOT, backlog.clock
    slots = [backlog.new_slot(Demand([0], [1]), 1) for _ in range(NODES)]
    for row, slot in enumerate(slots):
        backlog.assign(slot, FIRST_CLASS)
        backlog.nominate(slot, row)
        sequence = backlog.joined(sequence, slot)
    backlog.changes.mark([4, 1])
    for expected in (slots[1], slots[4], NO_SLOT):
        _, slot, sequence = backlog.cut(sequence, 5, since)
        since = backlog.since
        assert (slot, since) == (expected, backlog.clock)


@pytest.mark.parametrize(("millicores", "is_retried"), [(1000, True), (1001, False)])
def test_a_reopened_row_wakes_its_nominated_pod_only_if_that_has_room(millicores, is_retried):
    engine = new_engine()
    engine.schedule(pod("victim", "3"), node_name="n0")
    backlog = Backlog(engine.profile_set.availability, FixedClasses(), "GpuDevices")
    add_class(backlog, bytes(NODES), FREE)
    backlog.changes.read_logs()
    slot = backlog.new_slot(Demand([0], [millicores]), 1)
    backlog.assign(slot, FIRST_CLASS)
    backlog.nominate(slot, 0)
    backlog.reopen([0])
    assert backlog.cut(slot, 5, since=0)[1] == (slot if is_retried else NO_SLOT)


def random_mask(rng):
    return bytes(rng.choices([0, 1, UNLIMITED], k=NODES))


def plain_counts(backlog, rooms, number, requests):
    """Return how many such Pods each row takes."""
    counts = []
    for allowed, planes in zip(backlog.masks_C[number], rooms):
        available = planes[backlog.plane_C[number]]
        counts.append(min(allowed, *(have // need for have, need in zip(available, requests) if need)))
    return counts


def waiting_gang(backlog, engine, roles, spare_count, refusals):
    slot = backlog.new_slot(None, 1)
    backlog.assign(slot, GANGS)
    backlog.gangs[slot] = WaitingGang(engine.profile_set.availability, backlog.masks_C, tuple(roles), spare_count, refusals)
    return slot


def test_a_gang_is_retried_if_a_plain_count_finds_room_for_enough_members():
    rng, engine, verdicts = Random(1), new_engine(), []
    backlog = Backlog(engine.profile_set.availability, FixedClasses(), "GpuDevices")
    for step in range(150):
        disturb(engine, rng, f"p{step}")
        rooms = [plain_room(engine, row, 5).tolist() for row in range(NODES)]
        roles, lacking_count, spare_count = [], 0, rng.randrange(2)
        for _ in range(rng.randint(1, 3)):
            number, preempts, count, millicores = len(backlog.masks_C), rng.random() < 0.5, rng.randint(1, 5), rng.randrange(500, 3000)
            add_class(backlog, random_mask(rng), AFTER_PREEMPTION if preempts else FREE)
            roles.append(Role(number, preempts, Demand([0], [millicores]), 0, (), UNLIMITED, count))
            lacking_count += max(0, count - sum(plain_counts(backlog, rooms, number, [millicores, 0, 0, 1])))
        slot = waiting_gang(backlog, engine, roles, spare_count, Refusals())
        verdicts.append(backlog.cut(slot, 5, backlog.clock)[1] == slot)
        assert verdicts[-1] == (lacking_count <= spare_count)
    assert 20 < sum(verdicts) < 130


@pytest.mark.parametrize(("millicores", "count", "is_refused"), [(1000, 2, True), (2000, 3, True), (999, 2, False), (1000, 1, False)])
def test_a_refusal_holds_for_one_round_and_for_no_smaller_gang(millicores, count, is_refused):
    engine, refusals = new_engine(), Refusals()
    backlog = Backlog(engine.profile_set.availability, FixedClasses(), "GpuDevices")
    add_class(backlog, bytes([UNLIMITED] * NODES), FREE)
    refusals.add(Role(FIRST_CLASS, False, Demand([0], [1000]), 0, (), UNLIMITED, 2), backlog.round)
    slot = waiting_gang(backlog, engine, [Role(FIRST_CLASS, False, Demand([0], [millicores]), 0, (), UNLIMITED, count)], 0, refusals)
    assert backlog.cut(slot, 5, since=0)[1] == (NO_SLOT if is_refused else slot)
    backlog.round += 1
    assert backlog.cut(slot, 5, since=0)[1] == slot


def plain_passes(backlog, rooms, since, record):
    number, nominated, nominated_at, copies, requests = record
    mask, changed = backlog.masks_C[number], [row for row in range(NODES) if backlog.changes.changed_at_N[row] > since]
    if mask is None or (nominated >= 0 and backlog.changes.changed_at_N[nominated] > nominated_at):
        return True
    counts = plain_counts(backlog, rooms, number, requests)
    return any(counts[row] for row in changed) and sum(counts) >= copies


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_sequence_is_cut_where_a_plain_search_stops(seed):
    rng, engine = Random(seed), new_engine()
    backlog = Backlog(engine.profile_set.availability, FixedClasses(), "GpuDevices")
    for plane in (FREE, FREE, AFTER_PREEMPTION) * 22:
        add_class(backlog, random_mask(rng), plane)
    classes = [2, 3, 4] if seed else [61, 62, 66]  # high numbers share one bit in a set of classes
    sequence, records = NO_SLOT, {}
    for step in range(300):
        for _ in range(2):
            requests = [1000 * rng.randrange(2, 12), 2**30 * rng.randrange(9), 0, 1]
            number, nominated = rng.choice(classes * 20 + [RETRY]), rng.choice([-1] * 60 + list(range(NODES)))
            slot = backlog.new_slot(Demand([0, 1], requests[:2]), copies := rng.choice([1, 1, 2]))
            backlog.assign(slot, number)
            backlog.nominate(slot, nominated)
            sequence, records[slot] = backlog.joined(sequence, slot), (number, nominated, backlog.clock, copies, requests)
        since = backlog.clock
        disturb(engine, rng, f"p{step}")
        before, slot, after = backlog.cut(sequence, 5, since)
        rooms = [plain_room(engine, row, 5).tolist() for row in range(NODES)]
        assert slot == next((each for each, record in records.items() if plain_passes(backlog, rooms, since, record)), NO_SLOT)
        assert [*backlog.slots(before), *backlog.slots(slot), *backlog.slots(after)] == list(records)
        for record in map(records.get, backlog.slots(after)[:5]):
            assert plain_passes(backlog, rooms, backlog.since, record) == plain_passes(backlog, rooms, since, record)
        sequence = backlog.joined(before, after)
        if slot != NO_SLOT:
            backlog.release(slot)
            del records[slot]
    assert len(backlog) == len(records) > 100


@pytest.mark.slow
def test_a_shared_rejection_says_what_a_diagnosis_says():
    rng, engine, shared = Random(2), new_engine(tie_break="first"), 0  # otherwise the two decisions draw different ties
    for step in range(600):
        if step % 5 == 0:
            disturb(engine, rng, f"p{step}")
        if step % 200 == 199:
            engine.add_node({**node("n0", cpu="4", memory="8Gi"), "spec": {"unschedulable": step < 300}})
        if step % 30 == 29:
            taints = rng.choice([[], [{"key": "closed", "effect": "NoSchedule"}]])
            engine.add_node({**node(f"tiny{rng.randrange(3)}", cpu="100m", memory="8Gi"), "spec": {"taints": taints}})
        spec = rng.choice([{}, {}, {"nodeSelector": {"odd": "1"}}, {"priority": 5}, {"priority": 5, "preemptionPolicy": "Never"}])
        spec = spec | rng.choice([{}, {"tolerations": [{"operator": "Exists"}]}])
        info = engine.memo.info(random_pod(rng, "asked", **spec))
        brief, full = engine.loop_calls.decide(info, brief=True), engine.loop_calls.decide(info)
        if not full.node_name:
            assert (brief.message, brief.unschedulable_plugins) == (full.message, full.unschedulable_plugins)
            assert brief.post_filter[:4] == full.post_filter[:4]
            shared += brief.diagnosis is None
    assert shared > 100
