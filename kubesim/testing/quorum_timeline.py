"""The timeline in a failure of ``explore_quorum`` or ``QuorumMachine``: requests and watches around each fault, and at the end."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby

from kubesim.etcd.requests import KeepAlive
from kubesim.kernel.time import SECOND
from kubesim.quorum import Quorum
from kubesim.quorum.checks.operations import Note, Operation

LINES_BEFORE, LINES_AFTER, LINES_AT_END = 4, 16, 4
NEXT_REQUESTS = 3  # of a program that was hit, and as many of its next writes
LOGGED_FAULTS_MAX = 20
WATCH_LINES = 3  # of one client: its last ones, and those on each side of a fault that has hit it
CLIENTS_MAX = 8  # whose last watches are shown, or whose keep-alives are named in one line
Event = Note | Operation


def timeline(quorum: Quorum, hits: Sequence[Note]) -> list[str]:
    """Return the lines, with "..." for each stretch that is left out. ``hits`` are the faults that were aimed at a message."""
    faults = list(hits)
    for entry in quorum.faults.log[:LOGGED_FAULTS_MAX]:
        subject = entry.kind if entry.name == entry.kind else f"{entry.kind} of {entry.name}"
        faults.append(Note(entry.time_ns - quorum._environment.start_ns, f"{subject} {entry.what}", entry.name))
    history = quorum._environment.history
    watches = [] if history is None else history.watch_notes
    unsorted: list[Event] = [*faults, *watches, *quorum.history]
    events = list(_with_folded_keep_alives(sorted(unsorted, key=lambda each: each.called_ns)))
    shown = set(range(len(events) - LINES_AT_END, len(events)))
    for fault in faults:
        start = events.index(fault)
        shown.update(range(start - LINES_BEFORE, start + (LINES_AFTER if fault in hits else LINES_BEFORE)))
        shown.update(_next_requests(events, start, fault.client))
    shown_watches = set(_shown_watches(watches, faults))
    lines = (str(event) if position in shown or event in shown_watches else "..." for position, event in enumerate(events))
    return [line for line, _ in groupby(lines)]  # merges consecutive "..."


def _next_requests(events: Sequence[Event], start: int, host: str) -> Iterator[int]:
    """Yield the positions of what a program does after a fault, which may be long after it, each with the lines before it."""
    own = [(position, each) for position, each in enumerate(events) if isinstance(each, Operation) and each.client == host]
    later = [(position, each) for position, each in own if position > start]
    writes = [(position, each) for position, each in later if not each.is_read and each.touches(each)]  # those that name a key
    for position, _ in (*later[:NEXT_REQUESTS], *writes[:NEXT_REQUESTS]):
        yield from range(position - LINES_BEFORE, position + 1)


def _shown_watches(watches: Sequence[Note], faults: Sequence[Note]) -> Iterator[Note]:
    """Yield the starts and ends of watches that may explain a failure. A watch may have started long before the fault that ends it."""
    by_client: defaultdict[str, list[Note]] = defaultdict(list)
    for note in watches:
        by_client[note.client].append(note)
    for notes in sorted(by_client.values(), key=lambda each: each[-1].called_ns)[-CLIENTS_MAX:]:
        yield from notes[-WATCH_LINES:]
    for fault in faults:
        notes = by_client[fault.client]
        earlier_count = sum(each.called_ns < fault.called_ns for each in notes)
        yield from notes[max(earlier_count - WATCH_LINES, 0) : earlier_count + WATCH_LINES]


def _with_folded_keep_alives(events: Sequence[Event]) -> Iterator[Event]:
    """Replace consecutive routine keep-alives with one line, which counts those of each client."""
    for is_routine, group in groupby(events, _is_routine_keep_alive):
        run = list(group)
        if not is_routine or len(run) == 1:
            yield from run
            continue
        counts = [f"{client} ({count})" for client, count in Counter(each.client for each in run).items()]
        clients = ", ".join(counts[:CLIENTS_MAX]) + (", ..." if len(counts) > CLIENTS_MAX else "")
        yield Note(run[0].called_ns, f"{clients}: keep-alive succeeds {len(run)} times, until {run[-1].called_ns / SECOND:.6f}s", "")


def _is_routine_keep_alive(event: Event) -> bool:
    """Whether a keep-alive has renewed its lease promptly. A slow one shows a fault, and so keeps its line."""
    if not isinstance(event, Operation) or not isinstance(event.request, KeepAlive) or event.returned_ns is None:
        return False
    return bool(event.response) and event.returned_ns - event.called_ns < SECOND
