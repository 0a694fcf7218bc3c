"""What fits on a node, by trying everything.

A Pod's *need* is (millicores, bytes, thousandths of a GPU). A node's *room* is (millicores, bytes, an amount for each GPU), and so is the
*use* of a Pod on it. If no Pod shares a GPU, it does not matter which it has, and one amount stands for all GPUs of the node.
"""

from itertools import combinations
from operator import add, le, sub

WHOLE_GPU = 1000


def plus(room, use):
    return tuple(map(add, room, use))


def minus(room, use):
    return tuple(map(sub, room, use))


def is_within(use, room):
    return all(map(le, use, room))


def with_use(rooms, row, use):
    return [*rooms[:row], minus(rooms[row], use), *rooms[row + 1 :]]


def ways_to_fit(need, room, has_shares):
    """Return each use that a Pod could have in a room. The scheduler's comes first: the fullest GPUs that are enough, then the first."""
    cpu, memory, gpu = need
    if not has_shares or not gpu:
        use = (cpu, memory, *([0] * (len(room) - 2) if has_shares else [gpu]))
        return [use] if is_within(use, room) else []
    if not is_within((cpu, memory), room):
        return []
    gpus = room[2:]
    share = min(gpu, WHOLE_GPU)
    usable = sorted((index for index, free in enumerate(gpus) if free >= share), key=gpus.__getitem__)
    choices = combinations(usable, gpu // share)
    return [(cpu, memory, *(share if index in chosen else 0 for index in range(len(gpus)))) for chosen in choices]


def placements(needs, rows, rooms, has_shares):
    """Yield each way to put some Pods on the nodes of these rows, as a list with the (row, use) of each Pod."""
    if not needs:
        yield []
        return
    for position, row in enumerate(rows):
        for use in ways_to_fit(needs[0], rooms[row], has_shares):
            left = with_use(rooms, row, use)
            if len(set(needs)) == 1:  # swapping equal Pods gives nothing new
                rest = placements(needs[1:], rows[position:], left, has_shares)
            else:
                rest = placements(needs[1:], rows, left, has_shares)
            yield from ([(row, use), *others] for others in rest)


def fits_anyhow(needs, rows, rooms, has_shares):
    """Return whether some Pods fit, whichever node with room the scheduler chooses for each."""
    if not needs:
        return True
    choices = [(row, use) for row in rows for use in ways_to_fit(needs[0], rooms[row], has_shares)[:1]]
    return bool(choices) and all(fits_anyhow(needs[1:], rows, with_use(rooms, row, use), has_shares) for row, use in choices)
