"""``python -m bench growth monitoring``: check that a program which lists its Pods in each step spends little time on that.

The loop runs on 500 and on 2,000 Pods, with Python's garbage collector as in a user's program. Once a list has been read twice, reading it
again may cost at most half as much as a new copy of its Pods.
"""

import gc
import time
from collections.abc import Callable, Iterator, Sequence
from random import Random
from statistics import median

from kubesim import Cluster
from kubesim.api.plain import copy
from kubesim.testing import builders

POD_COUNT = 2000  # of the larger run
SIZE_FACTOR = 4
REPLICAS = 10
STEP_COUNT = 20
COPY_SHARE_MAX = 0.5


def started(pod_count: int, seed: int) -> Cluster:
    """Return a cluster in which Deployments of ``REPLICAS`` Pods run."""
    deployment_count = max(pod_count // REPLICAS, 1)
    cluster = Cluster(nodes=deployment_count, seed=seed)
    cluster.apply(builders.deployment(f"app-{number}", REPLICAS, cpu="100m") for number in range(deployment_count))
    return cluster.run_until_converged()


def steps(cluster: Cluster, seed: int) -> Iterator[int]:
    """In each step, scale a Deployment, let a minute pass, and yield how many Pods must run."""
    random = Random(seed)
    replicas = {each["metadata"]["name"]: REPLICAS for each in cluster.objects("deployments.apps")}
    for name in random.choices(list(replicas), k=STEP_COUNT):
        replicas[name] = random.randint(5, 15)
        cluster.scale("Deployment", name, replicas[name])
        cluster.run_for("1m")
        yield sum(replicas.values())


def check_running(cluster: Cluster, expected_count: int) -> None:
    """List the Pods, and count those that run."""
    assert sum(pod["status"]["phase"] == "Running" for pod in cluster.list("Pod")) == expected_count


def cpu_seconds(function: Callable[..., object], *arguments: object) -> float:
    """Return the time of a call."""
    start = time.process_time()
    function(*arguments)
    return time.process_time() - start


def loop_seconds(scale: float) -> float:
    """Return the time of the whole loop on 300 Pods, for ``python -m bench instructions``."""
    cluster = started(round(300 * scale), seed=1)
    gc.unfreeze()  # the collections are part of the cost, and a user's program freezes nothing
    gc.collect()
    start = time.process_time()
    for expected_count in steps(cluster, seed=1):
        check_running(cluster, expected_count)
    return time.process_time() - start


def judge_monitoring(_words: Sequence[str], pod_count: int | None, seed: int) -> Iterator[tuple[bool, str]]:
    """Yield whether the loop has passed at each size, and a line that gives its costs."""
    large_count = pod_count or POD_COUNT
    for count in (large_count // SIZE_FACTOR, large_count):
        cluster = started(count, seed)
        seconds = median(cpu_seconds(check_running, cluster, expected_count) for expected_count in steps(cluster, seed))
        share = seconds / cpu_seconds(copy, cluster.objects("pods"))
        yield share <= COPY_SHARE_MAX, f"monitoring {count:,} Pods: {1e6 * seconds / count:.1f} us a Pod, {share:.2f} of a new copy"
