"""Members that learn late of an election or of their own removal. The quorum's property draws both; these are the shortest cases."""

import pytest

from kubesim import Quorum
from kubesim.etcd import Unavailable
from tests.property.quorum_scenes import read_while_links_stall


def follower_of(quorum):
    return next(name for name in quorum.members if name != quorum.leader)


@pytest.mark.parametrize("is_learner", [False, True])
def test_a_watch_leaves_a_member_that_was_removed_while_it_was_cut_off(is_learner):
    with Quorum(seed=1) as quorum:
        absent = quorum.add_member(learner=True) if is_learner else follower_of(quorum)
        client = quorum.run_for("1s").client(clientv3=True)
        watches = [client.watch("a") for _ in quorum.members]  # one at each member
        quorum.run_for("1s").partition(absent, duration="3s")
        quorum.remove_member(absent)
        quorum.run_for("10s").client().put("a", "1")
        quorum.run_for("1s")
        assert [len(watch.poll()) for watch in watches] == [1] * len(watches)


def test_a_deposed_leader_takes_no_late_confirmation_for_that_of_a_repeat():
    with Quorum(seed=1) as quorum:
        with pytest.raises(Unavailable, match="get 'key/scene'"):
            read_while_links_stall(quorum, quorum.leader, follower_of(quorum), stall_after_ms=250, lateness_ms=300)
        quorum.check()
