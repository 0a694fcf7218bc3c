"""Search for the weights of a score function, under a timeout, and test the winner on jobs that the search has not seen.

Each episode has 300 jobs on 12 GPU nodes, and a few of the jobs need a whole node. It ends after six hours, whether or not jobs still wait.
"""

import signal
from contextlib import contextmanager

import numpy as np

import kubesim

NODES = [{"count": 12, "cpu": 64, "memory": "256Gi", "gpu": 8}]
RESOURCES = ("cpu", "memory", "gpu")
EPISODE_SECONDS = 6 * 3600
TIMEOUT_SECONDS = 10


def draw_jobs(rng, count=300):
    """Return one workload. As a ``Trace`` it is read only once, however many candidates replay it."""
    columns = {
        "arrival": np.sort(rng.uniform(0, EPISODE_SECONDS, count)),
        "duration": rng.uniform(600, 6000, count),
        "cpu": rng.choice([1, 2, 4, 8, 24], count),
        "memory_gib": rng.choice([2, 8, 16, 48], count),
        "gpu": rng.choice([0, 1, 2, 8], count, p=[0.2, 0.45, 0.25, 0.1]),
    }
    return kubesim.read_trace(columns)


def weighted(weights):
    """Return the score of a candidate. A positive weight packs a resource, and a negative one spreads it."""

    def score(pod, nodes):
        return sum(weight * nodes.used(name) / nodes.allocatable(name) for name, weight in zip(RESOURCES, weights))

    return score


@contextmanager
def timeout(seconds):
    """Raise TimeoutError in this block after some seconds. A candidate that a program has written may never return."""

    def time_is_up(number, frame):
        raise TimeoutError

    previous = signal.signal(signal.SIGALRM, time_is_up)
    signal.alarm(seconds)
    try:
        yield
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, previous)


def mean_wait(trace, score):
    """Return the mean wait in one episode. A job that never starts waits until the end, or else starving it would pay."""
    jobs = kubesim.replay(trace, NODES, score=score, until=f"{EPISODE_SECONDS}s").jobs
    started = np.nan_to_num(jobs.array("started"), nan=EPISODE_SECONDS)
    return (started - jobs.array("arrival")).mean()


def cost(traces, score):
    """Return the mean wait over all episodes, or infinity for a candidate that takes too long."""
    try:
        with timeout(TIMEOUT_SECONDS):
            return np.mean([mean_wait(trace, score) for trace in traces])
    except TimeoutError:
        return np.inf


def main(candidate_count=40, training_count=10, test_count=100):
    """Search at random, and print the winner's gain with its 95 % confidence interval."""
    rng = np.random.default_rng(0)
    training = [draw_jobs(rng) for _ in range(training_count)]
    best = min(rng.uniform(-1, 1, (candidate_count, len(RESOURCES))), key=lambda weights: cost(training, weighted(weights)))
    print(f"Best of {candidate_count} candidates:", ", ".join(f"{name} {weight:.2f}" for name, weight in zip(RESOURCES, best)))

    # The winner of a search looks better than it is on the workloads that chose it. Only new ones give a fair figure.
    test = [draw_jobs(rng) for _ in range(test_count)]
    default_waits = np.array([mean_wait(trace, None) for trace in test])
    gains = default_waits - [mean_wait(trace, weighted(best)) for trace in test]
    margin = 1.96 * gains.std(ddof=1) / np.sqrt(test_count)
    print(f"On {test_count} new workloads, jobs wait {default_waits.mean():.0f} s with the default scores.")
    print(f"The gain is {gains.mean():.0f} ± {margin:.0f} s, so it is {'better' if gains.mean() > margin else 'not shown to be better'}.")


if __name__ == "__main__":
    main()
