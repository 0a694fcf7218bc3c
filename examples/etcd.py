"""etcd quorum: how many failures a cluster of 1 to 7 members tolerates, and what happens when the leader is partitioned."""

from typing import Any

from kubesim.etcd.cluster import EtcdCluster
from kubesim.kernel import SECOND, Kernel, Network


def main() -> None:
    """Measure the failure tolerance of each size, then partition a cluster of three."""
    print("members  majority  may fail")
    for member_count in range(1, 8):
        may_fail = measured(member_count)
        print(f"{member_count:7}  {member_count // 2 + 1:8}  {may_fail:8}")
        assert may_fail == (member_count - 1) // 2
    partition()


def measured(member_count: int) -> int:
    """Kill members one by one, and return how many were down at the last successful put."""
    kernel = Kernel(seed=member_count)
    cluster = EtcdCluster(kernel, Network(kernel), member_count)
    client = cluster.client("app")
    for gone, host in enumerate([*cluster.hosts, None]):
        answers = [put(kernel, client, gone), put(kernel, client, gone)]  # the first may have gone to the killed leader
        if "error" in answers[1] or host is None:
            return gone - 1
        cluster.kill(host)
    raise AssertionError("a put succeeded without members")


def partition() -> None:
    """Isolate the leader. Its writes fail, the others elect a new leader, and all members agree once the partition heals."""
    kernel = Kernel(seed=1)
    cluster = EtcdCluster(kernel, Network(kernel), 3)
    kernel.run_due(kernel.now_ns + 3 * SECOND)
    leader = cluster.leader
    assert leader is not None
    alone = cluster.client("alone", [leader.name])
    others = cluster.client("others", [host for host in cluster.hosts if host != leader.name])
    cluster.partition([leader.name, "alone"])
    print(f"{leader.name} is the leader and is isolated: {put(kernel, alone, 'lost')}")
    print(f"the others, with {cluster.leader.name} in term {cluster.leader.node.raft.term}: {put(kernel, others, 'kept')}")
    cluster.network.heal()
    kernel.run_due(kernel.now_ns + 3 * SECOND)
    values = {host: cluster.member(host).state.store.get(b"key").value for host in cluster.hosts}
    print(f"healed: {values}")
    assert set(values.values()) == {"kept"}


def put(kernel: Kernel, client: Any, value: Any) -> dict[str, Any]:
    """Write a key and run until the response arrives."""
    found: dict[str, Any] = {}

    def done(revision: int | None, error: Exception | None) -> None:
        found.update({"revision": revision} if error is None else {"error": str(error)})

    client.submit(("put", b"key", value), done)
    while not found:
        kernel.run_due(kernel.now_ns + SECOND // 10)
    return found


if __name__ == "__main__":
    main()
