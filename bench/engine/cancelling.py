"""Time impatient users and hedged requests against SimPy, which must be installed, and ends each request at the same time.

Each user thinks, sends a request to a first-in, first-out queue, and waits for its end. An impatient user leaves if the request has not
started in time. A hedged request gets a copy after a delay, and the loser is cancelled.
"""

from collections.abc import Callable, Iterator
from functools import partial
from heapq import heappop, heappush
from math import inf

import click
import numpy as np

import kubesim
from bench.figures import figure
from bench.rounds import Seconds, alternate, median_round, ratio_text, timed_call

REQUEST_COUNT = 30_000
USER_COUNT = 100
SERVERS = 40
PATIENCE = 45
HEDGE_DELAY = 60
NODES = [{"cpu": SERVERS, "memory": "64Gi"}]

Requests = list[list[tuple[float, float, float]]]  # by user: the think time, the duration, and that of a copy
Ends = list[list[float]]


def draw_requests(count: int) -> Requests:
    """Return times in whole nanoseconds, so that kubesim does not round them."""
    times = np.random.default_rng(0).exponential([30, 60, 60], (USER_COUNT, count // USER_COUNT, 3)).round(9)
    return [list(map(tuple, of_user)) for of_user in times.tolist()]


def impatient_ends(requests: Requests) -> Ends:
    """Return for each user when each request was served or has left the queue."""
    run = kubesim.SteppedReplay([], NODES, decisions=None, queue="fifo")
    ends: Ends = [[] for _ in requests]
    user_of = []
    deadlines: list[tuple[float, int]] = []

    def send(user: int, now: float) -> None:
        think_time, duration, _ = requests[user][len(ends[user])]
        heappush(deadlines, (now + think_time + PATIENCE, run.submit(arrival=now + think_time, duration=duration, cpu=1)))
        user_of.append(user)

    for user in range(len(requests)):
        send(user, 0)
    while (ended := run.advance(deadlines[0][0] if deadlines else inf)) or deadlines:
        now = run.time
        for number in ended:
            user = user_of[number]
            ends[user].append(now)
            if len(ends[user]) < len(requests[user]):
                send(user, now)
        if not ended:
            _, number = heappop(deadlines)
            if run.job(number)["state"] == "Pending":
                run.cancel(number)
    return ends


def hedged_ends(requests: Requests) -> Ends:
    """Return for each user when each request was answered. A request has an even number, and its copy the next."""
    run = kubesim.SteppedReplay([], NODES, decisions=None, queue="fifo")
    ends: Ends = [[] for _ in requests]
    user_of = {}

    def send(user: int, now: float) -> None:
        think_time, duration, copy_duration = requests[user][len(ends[user])]
        user_of[run.submit(arrival=now + think_time, duration=duration, cpu=1) // 2] = user
        run.submit(arrival=now + think_time + HEDGE_DELAY, duration=copy_duration, cpu=1)

    for user in range(len(requests)):
        send(user, 0)
    while ended := run.advance():
        now = run.time
        for number in ended:
            if (user := user_of.pop(number // 2, None)) is not None:
                run.cancel(number ^ 1)
                ends[user].append(now)
                if len(ends[user]) < len(requests[user]):
                    send(user, now)
    return ends


def seconds_of(ours: Callable[[], Ends], theirs: Callable[[], Ends], rounds: int) -> tuple[Seconds, str, Seconds]:
    """Check that both give the same ends. Return kubesim's times, the peer and its times."""
    calls = alternate({"ours": partial(timed_call, ours), "theirs": partial(timed_call, theirs)}, rounds)
    (our_ends, *_), our_seconds = zip(*calls["ours"])
    (their_ends, *_), their_seconds = zip(*calls["theirs"])
    np.testing.assert_allclose(our_ends, their_ends, rtol=0, atol=1e-6)
    return our_seconds, "SimPy", their_seconds


def measure(count: int, rounds: int) -> Iterator[tuple[str, Seconds, str, Seconds]]:
    """For each kind of user, yield the workload, its times, the peer and its times."""
    from bench.peers import simpy_users

    requests = draw_requests(count)
    impatient = partial(simpy_users.impatient_ends, requests, SERVERS, PATIENCE)
    yield f"{count:,} requests of impatient users", *seconds_of(partial(impatient_ends, requests), impatient, rounds)
    hedged = partial(simpy_users.hedged_ends, requests, SERVERS, HEDGE_DELAY)
    yield f"{count:,} hedged requests", *seconds_of(partial(hedged_ends, requests), hedged, rounds)


@click.command()
@click.option("--requests", "count", type=click.IntRange(USER_COUNT), default=REQUEST_COUNT, show_default=True, help="Of all users.")
@click.option("--rounds", type=click.IntRange(1), default=5, show_default=True, help="The round with the median ratio is printed.")
def main(count: int, rounds: int) -> None:
    """Print a row for each kind of user."""
    for workload, ours, peer, theirs in measure(count, rounds):
        our_ms, their_ms = (figure(1e3 * seconds) for seconds in median_round(ours, theirs))
        click.echo(f"| {workload} | {our_ms} ms | {peer} | {their_ms} ms | {ratio_text(ours, theirs)} |")
