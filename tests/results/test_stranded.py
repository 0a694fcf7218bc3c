"""The vectorised stranded capacity against its definition, one GPU at a time."""

import random
from statistics import fmean

import numpy as np
import pytest
from pytest import approx

from kubesim.results.stranded import stranded


def reference(size, free_cpu, free_gpus, shapes):
    lost_cpu, lost_gpu = [], []
    for cpu, gpu in (shape for shape in shapes if shape[0] <= size[0] and shape[1] <= size[1]):
        fits = cpu <= free_cpu and (free_gpus.count(1000) >= gpu // 1000 if gpu % 1000 == 0 else max(free_gpus) >= gpu)
        lost_cpu.append(0 if fits else free_cpu)
        if gpu:
            lost_gpu.append(sum(free for free in free_gpus if not fits or free < min(gpu, 1000)))
    return [fmean(lost_cpu or [0]), fmean(lost_gpu or [0])]


@pytest.mark.parametrize(("pod_count", "tolerance"), [(30, 0.5), (2000, 300)], ids=["exact", "sampled"])
def test_stranded_capacity_matches_the_reference(pod_count, tolerance):
    rng = random.Random(0)
    shapes = [(rng.randrange(1, 9000), rng.choice([0, 0, 250, 700, 1000, 2000, 8000])) for _ in range(pod_count)]
    for _ in range(20):
        size, cpu, gpus = (8000, 3000), rng.randrange(8001), rng.choices([0, 250, 500, 950, 1000], k=3)
        found = stranded(np.array([size]), np.array([[cpu, sum(gpus)]]), np.array([gpus]) % 1000, shapes, ["cpu", "gpu"])
        assert list(found[0]) == approx(reference(size, 8000 - cpu, [1000 - used for used in gpus], shapes), abs=tolerance)
