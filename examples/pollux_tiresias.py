"""Tiresias as Pollux's simulator runs it, where a job's speed depends on how its GPUs are spread. See docs/guides/reproduce.md.

python examples/pollux_tiresias.py adaptdl/simulator

The measured throughputs come from that folder's module ``applications``, which needs pandas and scipy.
"""

import json
import math
import sys
from collections import Counter
from functools import cache
from pathlib import Path

import numpy as np
import pandas as pd

import kubesim

GPU = "nvidia.com/gpu"
NODES = [{"name": f"node-{number:02}", "cpu": 1, "memory": "1Gi", "gpu": 4} for number in range(16)]
START_SECONDS, DEMOTION_GPU_SECONDS = 30, 16 * 3600


class Training:
    """A number of iterations, each of which takes a measured time for a placement such as (4, 2): its GPUs on each node."""

    def __init__(self, application, gpus, batch_size):
        per_gpu = math.ceil(batch_size / gpus)
        self.parts = max(math.ceil(per_gpu / application.max_local_bsz), 2 if gpus == 1 and batch_size > application.init_batch_size else 1)
        self.part_size = min(math.ceil(per_gpu / self.parts), application.max_batch_size // (gpus * self.parts))
        self.application, self.iterations = application, []  # of each epoch
        size = gpus * self.parts * self.part_size
        for epoch in range(application.get_completion_epoch(size) + 1):
            signal, noise = application.get_grad_stats(size, epoch)
            gain = (noise + signal) / (noise * application.init_batch_size / size + signal)
            self.iterations.append((application.get_progress(epoch + 1) - application.get_progress(epoch)) / gain)
        self.packed_seconds = self.seconds((4,) * (gpus // 4) + (gpus % 4,))

    def seconds(self, placement):
        step, sync = self.application.get_throughput(tuple(filter(None, placement)), self.part_size)
        return np.rint(np.multiply(self.iterations, step + (self.parts - 1) * (step - sync))).sum()  # their epochs take whole seconds


class TwoQueues:
    """Jobs go by arrival until they have had enough service. They then go last, in the order in which that happened."""

    def __init__(self):
        self.demoted = {}

    def __call__(self, jobs, now):
        for job in jobs.index[jobs.usage("gpu") >= DEMOTION_GPU_SECONDS].tolist():
            self.demoted.setdefault(job, now)
        return np.array([self.demoted.get(job, 0) for job in jobs.index.tolist()])


class FillTheEmptiest:
    """A job fills the node with the most free GPUs, and then the next."""

    previous = None  # the time, the job and the row of the last decision

    def __call__(self, decision):
        turn, free = (decision.time, decision.pod["metadata"]["name"].partition(".")[0]), decision.free(GPU)
        goes_on = self.previous is not None and self.previous[0] == turn and free[self.previous[1]]
        self.previous = turn, self.previous[1] if goes_on else int(free.argmax())
        return self.previous[1]


def mean_completion(workload, training_of):
    rows = list(pd.read_csv(workload).itertuples())
    trainings = {row.name: training_of(row.application, row.num_replicas, row.batch_size) for row in rows}
    jobs = [
        {"name": row.name, "arrival": row.time, "duration": trainings[row.name].packed_seconds + START_SECONDS, "gpu": 1, "cpu": 0}
        | {"instances": row.num_replicas, "gang": True}
        for row in rows
    ]

    def speed(job, placement):
        return job.duration / (trainings[job.name].seconds(Counter(placement.nodes).values()) + START_SECONDS)

    queue = kubesim.BatchQueue(rank=TwoQueues(), blocking=False, suspend=True, interval="60s", resume_cost=f"{START_SECONDS}s")
    return kubesim.replay(jobs, NODES, queue=queue, policy=FillTheEmptiest(), speed=speed).metrics["job_completion_mean_seconds"]


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    sys.path.insert(0, str(folder))
    pd.DataFrame.append = lambda first, second, ignore_index: pd.concat([first, second], ignore_index=ignore_index)  # gone in pandas 2
    from applications import APPLICATIONS

    training_of = cache(lambda name, gpus, batch_size: Training(APPLICATIONS[name], gpus, batch_size))
    published = json.loads((folder / "results-jobload/tiresias-1.0/summary.json").read_text())["avgs"]
    for name, theirs in sorted(published.items()):
        ours = mean_completion(folder / f"workloads/{name}.csv", training_of)
        print(f"{name}  theirs {theirs:7.1f} s  kubesim {ours:7.1f} s  {ours / theirs - 1:+.2%}")
