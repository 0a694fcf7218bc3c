"""Learn a placement policy by REINFORCE with numpy alone, and judge it on unseen workloads. It needs the gym extra.

Each episode has 60 jobs on four GPU nodes and four nodes without GPUs. The aim is a short mean wait. The policy gives each node a linear
score, and draws one by the softmax of the scores. Array suffixes: B episodes, N nodes, R resources, F features.
"""

import numpy as np

from kubesim.studies.vector_environment import SchedulingVectorEnv

NODES = {"cpu": [32] * 8, "memory_gib": [256] * 4 + [128] * 4, "gpu": [8] * 4 + [0] * 4}
RESOURCES = ["cpu", "memory", "gpu"]
JOB_COUNT, FEATURE_COUNT = 60, 3 * len(RESOURCES)
TRIES = 4  # episodes with the same jobs; their mean wait is the baseline of each
TEST_SEED = 1_000_000  # training uses lower ones


def draw_jobs(rng):
    """Return one workload. Half of the jobs need GPUs, and a few of them a whole node."""
    gpu = rng.choice([0, 1, 2, 8], JOB_COUNT, p=[0.5, 0.25, 0.15, 0.1])
    cpu = np.where(gpu, 3 * gpu, rng.choice([4, 8, 16, 30], JOB_COUNT))
    times = {"arrival": rng.exponential(40, JOB_COUNT).cumsum(), "duration": rng.uniform(60, 1200, JOB_COUNT)}
    return times | {"cpu": cpu, "memory_gib": cpu * rng.integers(1, 5, JOB_COUNT), "gpu": gpu}


def left_over(observations):
    """Return what would be free on each node with the Pod on it; (B, N, R)."""
    return observations["free"] - observations["request"][:, None]


def features(observations):
    """Return (B, N, F): what is left over, its square, and the node's size."""
    left_BNR = left_over(observations)
    return np.concatenate([left_BNR, left_BNR**2, observations["allocatable"]], axis=2)


def masked(scores_BN, observations):
    """Give the lowest score to the nodes on which the Pod does not fit."""
    return np.where(observations["action_mask"][:, :-1], scores_BN, -1e9)


def mean_waits(envs, seed, policy):
    """Play one episode in each environment, and return their mean waits in seconds."""
    observations, _ = envs.reset(seed=seed)
    hours_B = np.zeros(envs.num_envs)
    for _ in range(JOB_COUNT):  # each job is one decision, so all episodes end together
        observations, rewards, terminated, _, _ = envs.step(policy(observations))
        hours_B -= rewards
    assert terminated.all()
    return 3600 * hours_B / JOB_COUNT


def gradient(envs, weights_F, rng):
    """Return the direction in which the weights make the episodes with shorter waits more likely."""
    slopes = []  # of the logarithm of each choice's probability

    def explore(observations):
        features_BNF = features(observations)
        scores_BN = masked(features_BNF @ weights_F, observations)
        chances_BN = np.exp(scores_BN - scores_BN.max(axis=1, keepdims=True))
        chances_BN /= chances_BN.sum(axis=1, keepdims=True)
        rows_B = (scores_BN + rng.gumbel(size=scores_BN.shape)).argmax(axis=1)  # a draw with those chances
        slopes.append(features_BNF[np.arange(len(rows_B)), rows_B] - np.einsum("bn,bnf->bf", chances_BN, features_BNF))
        return rows_B

    seeds = rng.integers(TEST_SEED, size=envs.num_envs // TRIES).repeat(TRIES)
    waits = mean_waits(envs, seeds.tolist(), explore).reshape(-1, TRIES)
    advantages_B = (waits.mean(axis=1, keepdims=True) - waits).ravel()
    return advantages_B @ sum(slopes)


def main(round_count=60, env_count=40, test_batches=5):
    """Train, and print each policy's wait with the 95 % confidence interval of its difference from the learned one."""
    envs = SchedulingVectorEnv(env_count, draw_jobs, NODES, resources=RESOURCES)
    rng, weights_F = np.random.default_rng(0), np.zeros(FEATURE_COUNT)
    for _ in range(round_count):
        direction_F = gradient(envs, weights_F, rng)
        weights_F += 0.5 * direction_F / (np.linalg.norm(direction_F) or 1)

    policies = {
        "learned": lambda seen: masked(features(seen) @ weights_F, seen).argmax(axis=1),
        "default scheduler": lambda seen: [len(NODES["cpu"])] * env_count,  # the last action leaves the Pod to it
        "best fit": lambda seen: masked(-left_over(seen).sum(axis=2), seen).argmax(axis=1),
    }
    seeds = range(TEST_SEED, TEST_SEED + test_batches * env_count, env_count)
    waits = {name: np.concatenate([mean_waits(envs, seed, policy) for seed in seeds]) for name, policy in policies.items()}
    learned = waits.pop("learned")
    print(f"After {round_count * env_count:,} episodes, jobs wait {learned.mean():.1f} s on {len(learned)} unseen workloads.")
    for name, other in waits.items():
        gains = other - learned
        margin = 1.96 * gains.std(ddof=1) / np.sqrt(len(gains))
        print(f"{name}: {other.mean():.1f} s, so learning gains {gains.mean():.1f} ± {margin:.1f} s")


if __name__ == "__main__":
    main()
