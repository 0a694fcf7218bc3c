"""The compiled search of the backlog screen against a plain one."""

from array import array

import numpy as np
import pytest

from kubesim._core.scheduler.first_fit import first_fit


def reference(slots, start, records, masks, planes, room, rows):
    for index in range(start, len(slots)):
        group, nominated, *requests = records[slots[index]]
        mask = masks[group]
        if mask is None or nominated in rows or any(mask[row] and all(requests <= room[row, planes[group]]) for row in rows):
            return index
    return len(slots)


def inputs(rng):
    width, nodes, classes, pods = rng.integers(1, (5, 12, 6, 30))
    nominated = np.where(rng.random(pods) < 0.1, rng.integers(nodes, size=pods), -1)
    records = np.column_stack([rng.integers(classes, size=pods), nominated, rng.integers(9, size=(pods, width))])
    masks = [None if rng.random() < 0.05 else (rng.random(nodes) < 0.6).tobytes() for _ in range(classes)]
    planes, room = bytearray(rng.integers(2, size=classes).tolist()), rng.integers(6, size=(nodes, 2, width))
    return [array("i", rng.permutation(pods)), rng.integers(3), records, masks, planes, room, np.flatnonzero(rng.random(nodes) < 0.5)]


def test_it_finds_what_a_plain_search_finds():
    rng = np.random.default_rng(1)
    for _ in range(1000):
        arguments = inputs(rng)
        assert first_fit(*arguments) == reference(*arguments)


def test_a_row_outside_the_table_is_refused():
    with pytest.raises(ValueError, match="row 99 is out of range"):
        first_fit(*inputs(np.random.default_rng(1))[:-1], np.array([99]))
