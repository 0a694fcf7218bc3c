"""Tune the scheduler's scoring over 2,000 short episodes, and judge the result on workloads that it was not tuned on.

Each episode has 50 jobs on six GPU nodes, and a few of the jobs need a whole node. The aim is a short mean wait.
"""

import numpy as np

import kubesim

NODES = {"cpu": [64] * 6, "memory_gib": [256] * 6, "gpu": [8] * 6}
RESOURCES = ("cpu", "memory", "nvidia.com/gpu")


def draw_jobs(rng, count=50):
    """Return one workload, as arrays by column name."""
    return {
        "arrival": rng.exponential(45, count).cumsum(),
        "duration": rng.uniform(60, 1200, count),
        "cpu": rng.choice([1, 2, 4, 8, 24], count),
        "memory_gib": rng.choice([2, 8, 16, 48], count),
        "gpu": rng.choice([0, 1, 2, 8], count, p=[0.2, 0.45, 0.25, 0.1]),
    }


def draw_scoring(rng):
    """Return a scoring strategy of NodeResourcesFit, with random weights."""
    resources = [{"name": name, "weight": rng.integers(1, 101)} for name in RESOURCES]
    return {"type": rng.choice(["LeastAllocated", "MostAllocated"]), "resources": resources}


def mean_waits(workloads, scoring=None):
    """Return the mean wait in each workload, with this strategy or the default one."""
    config = scoring and {"profiles": [{"pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": scoring}}]}]}
    return np.array([kubesim.replay(jobs, NODES, scheduler_config=config).jobs.array("wait").mean() for jobs in workloads])


def main(candidate_count=50, training_count=40, test_count=300):
    """Search at random, and print the best strategy's gain with its 95 % confidence interval."""
    rng = np.random.default_rng(0)
    training = [draw_jobs(rng) for _ in range(training_count)]
    candidates = [draw_scoring(rng) for _ in range(candidate_count)]
    best = min(candidates, key=lambda scoring: mean_waits(training, scoring).mean())
    weights = ", ".join(f"{each['name']} {each['weight']}" for each in best["resources"])
    print(f"Best of {candidate_count} strategies in {candidate_count * training_count:,} episodes: {best['type']}, with {weights}.")

    # The winner of a search looks better than it is on the workloads that chose it. Only new ones give a fair figure.
    test = [draw_jobs(rng) for _ in range(test_count)]
    default_waits, tuned_waits = mean_waits(test), mean_waits(test, best)
    gains = default_waits - tuned_waits
    margin = 1.96 * gains.std(ddof=1) / np.sqrt(test_count)
    print(f"On {test_count} new workloads, jobs wait {tuned_waits.mean():.1f} s, against {default_waits.mean():.1f} s by default.")
    print(f"The gain is {gains.mean():.1f} ± {margin:.1f} s, so it is {'better' if gains.mean() > margin else 'not shown to be better'}.")


if __name__ == "__main__":
    main()
