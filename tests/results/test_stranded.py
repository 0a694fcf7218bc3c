"""The vectorised stranded capacity against its definition, one GPU at a time."""

import random
from statistics import fmean

import numpy as np
import pytest
from pytest import approx

from kubesim.results.stranded import stranded


def reference(size, free_cpu, free_memory, free_gpus, shapes):
    lost_cpu, lost_memory, lost_gpu = [], [], []
    for cpu, memory, gpu in (shape for shape in shapes if all(request <= whole for request, whole in zip(shape, size))):
        fits = cpu <= free_cpu and memory <= free_memory
        fits &= free_gpus.count(1000) >= gpu // 1000 if gpu % 1000 == 0 else max(free_gpus) >= gpu
        lost_cpu.append(0 if fits else free_cpu)
        if memory:
            lost_memory.append(0 if fits else free_memory)
        if gpu:
            lost_gpu.append(sum(free for free in free_gpus if not fits or free < min(gpu, 1000)))
    return [fmean(lost_cpu or [0]), fmean(lost_memory or [0]), fmean(lost_gpu or [0])]


@pytest.mark.parametrize(("pod_count", "memories", "tolerance"), [(60, [0, 10, 60, 120], 0.5), (2000, [10], 300)], ids=["exact", "sampled"])
def test_stranded_capacity_matches_the_reference(pod_count, memories, tolerance):
    rng = random.Random(0)
    gpu_requests = [0, 0, 250, 700, 1000, 2000, 8000]
    shapes = [(rng.randrange(1, 9000), rng.choice(memories), rng.choice(gpu_requests)) for _ in range(pod_count)]
    for _ in range(20):
        size, cpu, gpus = (8000, 100, 3000), rng.randrange(8001), rng.choices([0, 250, 500, 950, 1000], k=3)
        memory = rng.randrange(101)
        allocated = np.array([[cpu], [memory], [sum(gpus)]])
        found = stranded(np.array([size]), np.array([0]), allocated, np.array([gpus]).T % 1000, np.array(shapes).T, 2)
        expected = reference(size, 8000 - cpu, 100 - memory, [1000 - used for used in gpus], shapes)
        assert [amount for (amount,) in found] == approx(expected, abs=tolerance)
