"""The availability of a Service on two nodes that fail at random, over 200 seeds, beside the value that theory gives."""

import math
import statistics

from kubesim import Cluster
from kubesim.testing import builders

HOURS = 12
MTBF_HOURS, MTTR_HOURS = 4, 1


def availability(cluster: Cluster) -> float:
    return cluster.run_for(f"{HOURS}h").results().metrics["availability"]


def computed() -> float:
    """The Service is down while both nodes are. A node that works at first is down at time t with the chance u (1 - e^(-rt))."""
    u, r = MTTR_HOURS / (MTBF_HOURS + MTTR_HOURS), 1 / MTBF_HOURS + 1 / MTTR_HOURS
    return 1 - statistics.mean((u * (1 - math.exp(-r * minute / 60))) ** 2 for minute in range(HOURS * 60))


def main(seeds: int = 200) -> None:
    web = builders.deployment("web", 2, cpu="6")  # one Pod fits on a node
    web["spec"]["template"]["spec"]["tolerations"] = [{"operator": "Exists"}]  # and waits there for the repair
    cluster = Cluster(nodes=2)
    cluster.apply(web, builders.service("web"))
    cluster.run_until_converged().inject("random-failures", mtbf=f"{MTBF_HOURS}h", mttr=f"{MTTR_HOURS}h")

    samples = cluster.branches(availability, seeds)
    mean, error = statistics.mean(samples), statistics.stdev(samples) / math.sqrt(seeds)
    print(f"simulated {mean:.2%} ± {1.96 * error:.2%}, computed {computed():.2%}")
    assert abs(mean - computed()) < 3 * error


if __name__ == "__main__":
    main()
