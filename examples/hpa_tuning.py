"""Tune a HorizontalPodAutoscaler against a day of load: the cheapest CPU target that serves nearly all demand."""

import math
from functools import partial

from kubesim import Cluster
from kubesim.testing import builders

TARGETS = (40, 60, 80, 95)  # percent of the CPU request
UNSERVED_MAX = 0.0005


def cores(seconds: float) -> float:
    """A daily wave from 1 to 5 cores, with half as much again during the lunch hour."""
    wave = 3 - 2 * math.cos(2 * math.pi * seconds / 86_400)
    return wave * (1.5 if 12 * 3600 <= seconds < 13 * 3600 else 1)


def day(target: int, cluster: Cluster) -> dict[str, float]:
    cluster.apply(builders.autoscaler("web", max_replicas=50, cpu=target, minReplicas=2))
    return cluster.run_for("24h").results().metrics


def main() -> None:
    web = builders.deployment("web", 4, cpu="500m")
    web["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/ready-after": "3m"}
    cluster = Cluster(nodes=4)
    cluster.apply(web)
    cluster.run_until_converged().set_demand("Deployment", "web", cpu=cores)

    days = dict(zip(TARGETS, cluster.branches([partial(day, target) for target in TARGETS])))
    for target, metrics in days.items():
        print(f"target {target} %: {metrics['replica_hours']:4.0f} replica-hours, {metrics['unserved_demand']:.3%} of the demand unserved")
    good = [target for target, metrics in days.items() if metrics["unserved_demand"] <= UNSERVED_MAX]
    print(f"The cheapest target that serves {1 - UNSERVED_MAX:.2%} is {min(good, key=lambda target: days[target]['replica_hours'])} %.")


if __name__ == "__main__":
    main()
