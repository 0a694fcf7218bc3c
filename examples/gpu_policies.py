"""Two baselines of the FGD paper (ATC 2023) as policies: they read single GPUs, and the Pods of each node.

python examples/gpu_policies.py openb_pod_list_default.csv openb_node_list_gpu_node.csv --seeds 10
"""

import argparse

import numpy as np

import kubesim

GPU, SHARES, WHOLE = "nvidia.com/gpu", "gpu-share/milli", 1000
GPUS_MAX = 8  # of a node


def best(decision, scores):
    """The first of the feasible nodes with the highest score."""
    return np.where(decision.feasible, scores, -1).argmax()


def gpu_packing(decision):
    """A GPU that is already shared, the fullest first; then a free GPU of a used node; then the smallest idle node."""
    if not decision.request(SHARES):
        return best(decision, 0)
    free = decision.gpu_free
    unused = (free == WHOLE).sum(axis=1)
    scores = np.where(unused == decision.allocatable(GPU), 33 - unused, 50 - max(decision.request(GPU), 1))
    if decision.gpu_share:
        tightest = np.where(free >= decision.gpu_share, free, WHOLE).min(axis=1)
        scores = np.where(tightest < WHOLE, 100 - tightest // 100, scores)
    return best(decision, scores)


def gpu_clustering(decision):
    """Nodes with only the Pod's kind of request (a share, or so many GPUs); then those that also have others; then idle ones."""
    if not decision.request(SHARES):
        return best(decision, 0)
    rows, count = decision.pod_rows, len(decision.feasible)
    is_placed = (rows >= 0) & (decision.requests(SHARES) > 0)
    is_alike = decision.requests(GPU) == decision.request(GPU)
    alike, others = (np.bincount(rows[is_placed & each], minlength=count) > 0 for each in (is_alike, ~is_alike))
    fullness = 25 * (GPUS_MAX * WHOLE - decision.free(SHARES)) // (GPUS_MAX * WHOLE)
    return best(decision, fullness + np.select([alike & ~others, alike, ~others], [75, 50, 25]))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pods")
    parser.add_argument("nodes")
    parser.add_argument("--seeds", type=int, default=2)
    arguments = parser.parse_args()
    trace = kubesim.read_trace(arguments.pods, arguments.nodes, warn=lambda text: None)
    for policy in (gpu_packing, gpu_clustering):
        peaks = [kubesim.replay(trace, seed=seed, saturate=130, policy=policy).metrics["gpu_peak"] for seed in range(arguments.seeds)]
        print(f"{policy.__name__:15} {100 * np.mean(peaks):.2f} % of the GPUs allocated")
