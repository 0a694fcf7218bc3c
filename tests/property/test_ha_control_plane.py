"""The highly available control plane stays correct while its hosts, processes and links fail.

The claims, each with the file in ``ha/`` that asserts it:

1. No response is older than one that was given before its request, unless the request allows stale data (``clients.py``).
2. No acknowledged write is lost, no refused write is executed, and a watch skips and repeats nothing (``clients.py``).
3. An apiserver refuses a watch only if its revision is compacted, or after waiting for that revision (``watch_requests.py``).
4. After each recovery, every informer, apiserver and etcd member has the whole records that were committed (``caches.py``).
5. No write undoes a binding, a deletion or a generation, and only Events expire (``writes.py``). No two objects get the same uid, node
   port or cluster IP (``allocations.py``), and a crash loses none.
6. Each component has at most one acting leader, which steps down before its Lease can be taken (``leaders.py``). If an administrator
   deletes or edits the Lease, a second leader may act only until the renew deadline of the first.
7. A load balancer follows its health checks and its algorithm (``balancers.py``).
8. The API answers, and Pods are scheduled, while a quorum, an apiserver and a load balancer can reach each other (``episodes.py``).
9. A workload that changes during the faults converges, and keeps the controllers' invariants (``workload.py``).

A case is a topology and a list of *episodes*. An episode, such as "lose_majority", injects faults while clients read, write and watch.
The cluster must then recover. A failure prints the faults of its episode, and an ``@example`` line that repeats it in the first test.
"""

import pytest
from hypothesis import Phase, example, given, settings

from tests.property.ha.cases import dealt_cases, episode_lists, run_and_shorten, run_case, topologies
from tests.property.ha.scene import Topology

# A case simulates minutes of a whole cluster, so there are few, and hypothesis only shrinks the first failure.
FEW_CASES = settings(
    max_examples=settings().max_examples // 30,
    phases=[Phase.explicit, Phase.generate, Phase.shrink],
    report_multiple_bugs=False,
)
RESPONSE_CODES = {200, 404, 409, 503, 504}
HARD_SITUATIONS = {
    "failover",
    "a fault that leaves a quorum",
    "an apiserver without a quorum",
    "a lost response",
    "a lagging apiserver",
    "a watch ahead of its apiserver",
    "a relist",
    "a relist without a deleted object",
    "a contested allocation",
}


@FEW_CASES
@given(topologies(), episode_lists())
@example(Topology(control_planes=5, shuffle_ties=True, seed=533834), ["race_for_allocations"])  # a refused Service once kept its address
def test_the_claims_hold_in_any_topology_through_any_episodes(topology, episodes):
    run_case(topology, episodes)


@pytest.mark.parametrize("etcd", ["stacked", pytest.param("external", marks=pytest.mark.slow)])
def test_the_claims_hold_in_every_episode_and_hard_situation(etcd):
    """A few drawn cases miss much by chance. So every episode and every size of etcd is dealt, like cards, to some case.

    ``run_and_shorten`` returns the response codes and situations that a case has reached. It tries to reduce a failure to one episode.
    """
    reached = set()
    for topology, episodes in dealt_cases(etcd):
        reached |= run_and_shorten(topology, episodes)
    assert reached >= RESPONSE_CODES | HARD_SITUATIONS


@pytest.mark.slow
def test_the_leaders_survive_a_slow_balancer_after_lost_messages():
    """This case once failed, in the test run with the seed 99249378."""
    topology = Topology(control_planes=3, etcd_members=3, balancing="least-connections", shuffle_ties=True, seed=445823184)
    run_case(topology, ["lose_single_messages", "slow_active_balancer"], has_plain_pods=True)


# Cases that once failed, each named after the watch event that the kubelets lose. Each has a topology, and the episodes that come before
# the loss of messages. ``Topology(3, 4)`` has three control planes and four external etcd members.
LOST_WATCH_EVENTS = {
    "deletion-of-a-deployment-pod": (Topology(3, 4, local_apiserver=True, balancing="source-hash", seed=3698870867), []),
    "creation-of-a-stateful-set-pod": (Topology(3, local_apiserver=True, seed=1), []),
    "binding-of-job-pods": (Topology(2, 4, local_apiserver=True, balancing="source-hash", seed=3594762474), ["lag_apiserver"]),
    "deletion-during-a-rollout": (Topology(3, 4, local_apiserver=True, shuffle_ties=True, seed=18129607), []),
    "binding-of-a-stateful-set-pod": (
        Topology(3, 4, balancing="least-connections", shuffle_ties=True, seed=2537932922),
        ["lose_both_balancers", "idle_between_faults", "lose_minority", "restart_members"],
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("case", LOST_WATCH_EVENTS)
def test_the_cluster_converges_only_once_the_watches_have_their_lost_events(case):
    topology, earlier_episodes = LOST_WATCH_EVENTS[case]
    run_case(topology, [*earlier_episodes, "lose_single_messages"], has_plain_pods=True)
