"""What ``preflight`` says about a ReadWriteOnce claim that several Pods need."""

import pytest

from kubesim import Cluster, whatif
from kubesim.api.meta import with_field, with_metadata
from kubesim.testing.builders import autoscaler
from tests.snapshot.deploying import deploy, dumped
from tests.snapshot.objects import budget
from tests.whatif.test_preflight_jobs import cron_job, hook, task
from tests.whatif.test_preflight_screen import HOST, RECREATE, term, with_disk

pytestmark = pytest.mark.slow
CLAIM, WEB = with_disk("web", strategy=RECREATE)
FOR_MANY = with_field(CLAIM, ("spec", "accessModes"), ["ReadWriteMany"])
POD_SPEC = ("spec", "template", "spec")
BESIDE_WEB = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term("web", HOST)]}}


def using(claim, workload):
    return with_field(workload, (*POD_SPEC, "volumes"), [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}])


@pytest.mark.parametrize("replicas", [{"web": 2}, {"web": 1, "worker": 1}], ids=["replicas", "workloads"])
def test_the_hint_is_a_new_claim_and_not_another_strategy(replicas, tmp_path):
    workloads = [using("web", with_disk(name, count)[1]) for name, count in replicas.items()]
    cluster = dumped(deploy(Cluster(3), "helm", CLAIM, *workloads).run_for("5m"), tmp_path)
    for answer in (whatif.preflight(CLAIM, workloads), whatif.preflight(cluster)):
        hints = [each.hint for each in answer.findings if "Multi-Attach" in each.message]
        assert hints and all("ReadWriteMany for default/web" in hint and "a new one" in hint for hint in hints)
        assert all(("shared with" in hint) == ("worker" in replicas) for hint in hints)

    mended = [with_metadata(FOR_MANY, name="new"), *(using("new", each) for each in workloads)]
    assert not whatif.preflight(cluster, mended, budget("web", maxUnavailable=1)).harmful


def claim_warnings(*objects):
    return [each for each in whatif.preflight(Cluster(2), *objects).warnings if "cannot start on another node" in each]


def test_pods_that_are_not_played_get_a_warning():
    makers = [cron_job(template=using("web", task())), using("web", hook("pre-upgrade")), autoscaler("web", minReplicas=1, maxReplicas=3)]
    for maker, warning in zip(makers, claim_warnings(CLAIM, WEB, makers), strict=True):
        assert f"default/{maker['kind']}/" in warning and "uses default/web" in warning
    assert not claim_warnings(FOR_MANY, WEB, makers)


def test_pods_that_never_meet_the_volume_elsewhere_get_none():
    beside = with_field(using("web", task()), (*POD_SPEC, "affinity"), BESIDE_WEB)
    makers = [cron_job(template=beside), using("web", hook("pre-install")), autoscaler("web", minReplicas=1, maxReplicas=1)]
    assert not claim_warnings(CLAIM, WEB, makers)
    assert not claim_warnings(CLAIM, cron_job(template=using("web", task())))
