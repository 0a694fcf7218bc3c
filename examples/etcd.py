"""etcd quorum: how many failures a cluster of 1 to 7 members tolerates, and what happens when the leader is partitioned."""

from kubesim import Quorum
from kubesim.etcd import OutcomeUnknown, Unavailable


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
    quorum = Quorum(members=member_count)
    client = quorum.client()
    for down, name in enumerate(quorum.members):
        quorum.kill(name)
        quorum.run_for("5s")  # for an election
        try:
            client.put("key", "value")
        except Unavailable:
            return down
    raise AssertionError("a put succeeded without members")


def partition() -> None:
    """Cut the leader off. Its writes fail, the others elect a new leader, and all members agree once the partition heals."""
    quorum = Quorum(members=3, seed=1)
    old = quorum.leader
    quorum.partition([old])
    try:
        quorum.client(members=old).put("key", "lost")
    except OutcomeUnknown as error:
        print(f"{old} was the leader and is cut off: {error}")
    print(f"{quorum.leader} leads the others, and writes revision {quorum.client().put('key', 'kept')}")
    quorum.heal()
    values = {name: quorum.client(members=name).get("key").value for name in quorum.members}
    print(f"healed: {values}")
    assert set(values.values()) == {b"kept"}
    quorum.check()


if __name__ == "__main__":
    main()
