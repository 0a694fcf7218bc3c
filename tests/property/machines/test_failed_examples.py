"""Examples in which a correct kopf operator once failed on several control planes."""

import pytest

from kubesim.testing.generate.requests import RequestFault
from tests.property.machines.programs import KopfOnExternalEtcd, KopfOnStackedEtcd

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")]


def site(name, replicas=1):
    return {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": name}, "spec": {"replicas": replicas}}


def test_a_patch_on_a_lost_connection_does_not_overwrite_a_later_write():
    """The operator's first patch waits in an apiserver whose etcd member is cut off."""
    machine = KopfOnExternalEtcd()
    machine.choose_seed(seed=54511, shuffle_ties=True, faults=[RequestFault("crash-after", "write", after=0, stale_cache=False, times=1)])
    machine.inject({"kind": "image-pull-error", "duration": "118s", "image": "*"})
    machine.apply(site("b"))
    machine.inject({"kind": "isolate-host", "duration": "32s", "host": "etcd-1"})
    machine.inject({"kind": "delay-event", "duration": "32s", "user": "operator", "after": 0, "times": 1, "delay": "32s"})
    for each in (site("b", replicas=3), site("b", replicas=0), site("a")):
        machine.apply(each)
    machine.teardown()


def test_a_deleted_site_can_be_applied_again_without_a_quorum():
    """The only member that keeps running is paused, and so has not seen the deletion."""
    machine = KopfOnStackedEtcd()
    machine.choose_seed(seed=6575116, shuffle_ties=False, faults=[])
    machine.apply(site("b"))
    machine.inject({"kind": "pause-host", "duration": "31s", "host": "master-2"})
    machine.apply(site("c"))
    machine.delete()
    machine.lose_quorum(seconds=1, seed=3)
    assert [each["metadata"]["name"] for each in machine.cluster.objects("sites.example.com")] == ["c"]
    machine.apply(site("b"))
    machine.teardown()


def test_a_404_for_a_deleted_site_is_no_failure_although_a_namesake_follows():
    machine = KopfOnStackedEtcd()
    machine.choose_seed(seed=1, shuffle_ties=False, faults=[])
    machine.apply(site("z"))
    for milliseconds in range(0, 40, 2):
        machine.apply(site("b"))
        machine.pass_time(f"{milliseconds}ms")
        machine.delete()
    machine.teardown()
