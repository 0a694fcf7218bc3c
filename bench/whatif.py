"""What-if questions about a large cluster, against filling it.

The cluster is that of ``snapshots``: 30 Pods a node, most of Deployments with probes and Services, in three zones.
"""

import os
import sys

import click

from bench.snapshots import in_new_process, workloads
from kubesim import Cluster, whatif
from kubesim.api.node_labels import HOSTNAME, ZONE
from kubesim.drive.session import infrequent_gc
from tests.snapshot.objects import deployment

GROWTH_MAX, PLAN_MAX = 1.5, 12
POOLS = [{"name": "all", "price": 1, "selector": HOSTNAME}]


def timed(function, *arguments, **options):
    """The result, and the CPU seconds with those of child processes."""
    started = sum(os.times()[:4])
    return function(*arguments, **options), sum(os.times()[:4]) - started


def filled(nodes):
    cluster = Cluster(nodes, zones=3, record=False, timeline_entries_max=0)
    cluster.apply(workloads(nodes))
    return cluster.run_until_converged()


def measure(nodes, plans):
    with infrequent_gc():
        cluster, filling = timed(filled, nodes)
        outage, losing = timed(whatif.outage, cluster, selector=f"{ZONE}=zone-1")
        assert len(outage.scenarios[0].moved) > 9 * nodes and not outage.scenarios[0].degraded
        if not plans:
            return filling, losing
        smaller, shrinking = timed(whatif.plan, cluster, pools=POOLS)
        larger, growing = timed(whatif.plan, cluster, deployment("new", 8 * nodes, cpu="1"), pools=POOLS)
        assert len(smaller.remove) > 0.55 * nodes and larger.add and not larger.harmful
        return filling, losing, shrinking, growing


@click.command()
@click.argument("sizes", nargs=-1, type=click.IntRange(30), metavar="[NODES]...")
@click.option("--plans/--no-plans", default=True, help="Also measure plans that remove and add nodes.")
def main(sizes, plans):
    """Print a row for each number of nodes, by default 500 and 2,000. The exit status is 1 if a target is missed."""
    print(" nodes  fill s  lose a zone s  per node/first  remove/fill  add/fill")
    first, is_met = None, True
    for nodes in sizes or (500, 2000):
        filling, losing, *planning = in_new_process(measure, nodes, plans)
        first = first or losing / nodes
        growth, ratios = losing / nodes / first, [seconds / filling for seconds in planning]
        print(f"{nodes:6,} {filling:7.2f} {losing:14.2f} {growth:15.2f}", *(f"{ratio:11.2f}" for ratio in ratios), flush=True)
        is_met &= growth <= GROWTH_MAX and all(ratio <= PLAN_MAX for ratio in ratios)
    sys.exit(int(not is_met))
