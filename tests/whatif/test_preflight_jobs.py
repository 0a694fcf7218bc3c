"""``preflight`` takes Jobs, CronJobs, hooks and autoscalers as they are, and so agrees with the cluster that the manifests become."""

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from kubesim import ApiError, Cluster, whatif
from kubesim.api.meta import with_annotations, with_field, with_metadata
from kubesim.testing.builders import autoscaler, rolling
from tests.snapshot.objects import budget, deployment, dump, job, obj, pod
from tests.whatif.dumps import warns
from tests.whatif.test_preflight_assumptions import problems, with_container
from tests.whatif.test_preflight_screen import RECREATE, starting_in, with_spec

pytestmark = pytest.mark.slow
BLOCKED = "blocked:default/PodDisruptionBudget/web"
GUARDED = [deployment("web", 2), budget("web", maxUnavailable=1)]
WITHOUT_JOBS = {"key": "job-name", "operator": "DoesNotExist"}


def task(app="web", **fields):
    """A Job whose Pod has the labels of an application."""
    return with_metadata(with_spec(job(app), **fields), name="task")


def cron_job(schedule="0 3 * * *", template=None, **fields):
    return obj(
        "batch/v1", "CronJob", "report", spec={"schedule": schedule, "jobTemplate": {"spec": (template or task())["spec"]}, **fields}
    )


def hook(events, policy="before-hook-creation", **fields):
    return with_annotations(task(**fields), {"helm.sh/hook": events, "helm.sh/hook-delete-policy": policy})


def installed(*objects):
    cluster = Cluster(3)
    cluster.apply(*objects)
    return cluster.run_for("11m")


def refuses_eviction(cluster):
    replica = cluster.list("Pod", selector="pod-template-hash")[0]
    try:
        cluster.evict(replica["metadata"]["name"])
    except ApiError:
        return True
    return False


OFTEN = "*/5 * * * *"
TASKS = [task(), task("other", backoffLimit=0), task(ttlSecondsAfterFinished=60), task(ttlSecondsAfterFinished=86_400), task(suspend=True)]
TASKS += [cron_job(OFTEN), cron_job(OFTEN, suspend=True), cron_job(OFTEN, successfulJobsHistoryLimit=0)]
TASKS += [cron_job(OFTEN, task(ttlSecondsAfterFinished=seconds)) for seconds in (0, 400)]
LIMITS = [{"minAvailable": 1}, {"minAvailable": 2}, {"minAvailable": "50%"}, {"maxUnavailable": 1}]


@settings(max_examples=8, deadline=None, phases=[Phase.generate])
@given(
    tasks=st.lists(st.sampled_from(TASKS), max_size=1),
    limit=st.sampled_from(LIMITS),
    minimum=st.sampled_from([None, 1, 2]),
    is_narrow=st.booleans(),
    is_dumped=st.booleans(),
    options=st.sampled_from([{}, {"rolling": 0}, {"rolling": 2}, {"target_version": "1.37"}]),
    seed=st.integers(0, 9),
)
def test_an_upgrade_is_blocked_if_the_cluster_without_load_refuses_evictions(tasks, limit, minimum, is_narrow, is_dumped, options, seed):
    guard = with_field(budget("web", **limit), ("spec", "selector", "matchExpressions"), [WITHOUT_JOBS] if is_narrow else [])
    objects = [deployment("web", 3), guard, *tasks]
    if minimum:
        objects.append(autoscaler("web", minReplicas=minimum, maxReplicas=5))
    if is_dumped:
        answer = whatif.preflight(Cluster.from_snapshot(dump(installed(objects)), seed=seed), **options)
    else:
        answer = whatif.preflight(Cluster(3, seed=seed), objects, **options)
    without_load = installed(deployment("web", minimum or 3), guard, *tasks)
    assert set(problems(answer)) == ({BLOCKED} if refuses_eviction(without_load) else set())


@pytest.mark.parametrize(
    ("workload", "blocks", "is_brief"),
    [
        (task(ttlSecondsAfterFinished=86_400), True, False),
        (task(ttlSecondsAfterFinished=60), False, True),
        (task(ttlSecondsAfterFinished=400), False, True),
        (cron_job(), True, False),
        (cron_job(template=task(ttlSecondsAfterFinished=60)), False, True),
        (hook("pre-install"), True, False),
        (hook("post-upgrade", "hook-failed"), True, False),
        (hook("pre-install", "before-hook-creation,hook-succeeded"), False, True),
        (hook("pre-delete"), False, False),
        (with_annotations(task(), {"argocd.argoproj.io/hook-delete-policy": "HookSucceeded"}), False, True),
    ],
)
def test_pods_that_stay_block_and_others_get_a_warning(workload, blocks, is_brief):
    answer = whatif.preflight(Cluster(2), GUARDED, workload)
    assert (problems(answer), warns(answer, "refuses every eviction")) == ([BLOCKED] if blocks else [], is_brief)


def test_a_hook_replaces_the_job_that_its_last_run_has_left():
    cluster = Cluster.from_snapshot(dump(installed(GUARDED, hook("pre-upgrade"))))
    assert problems(whatif.preflight(cluster)) == [BLOCKED]
    assert problems(whatif.preflight(cluster, hook("pre-upgrade", "before-hook-creation,hook-succeeded"))) == []


def test_a_job_that_runs_in_the_dump_is_no_second_replica():
    running = job("web", annotations={"kubesim.dev/run-for": "1h"})
    objects = dump(installed(deployment("web", 1), budget("web", minAvailable=1), running))
    assert problems(whatif.preflight(Cluster.from_snapshot(objects))) == [BLOCKED]


def test_a_dumped_budget_fails_on_a_new_job_in_a_drain_too():
    cluster = Cluster.from_snapshot(dump(installed(GUARDED)))
    cluster.apply(task())
    assert refuses_eviction(cluster.run_for("1m"))


def test_tasks_end_and_one_that_fails_is_named():
    assert not whatif.preflight(Cluster(1), task(backoffLimit=0), pod("once", restartPolicy="Never")).findings
    (finding,) = whatif.preflight(Cluster(1), with_container(task(backoffLimit=0), command=["false"])).findings
    assert (finding.step, finding.field) == ("apply", "spec.template.spec.containers[]")


@pytest.mark.parametrize(("version", "kind"), [("autoscaling/v1", "HorizontalPodAutoscaler"), ("keda.sh/v1alpha1", "ScaledObject")])
def test_an_autoscaler_without_a_minimum_goes_down_to_one_replica(version, kind):
    scaler = obj(
        version, kind, "web", spec={"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 5}
    )
    (finding,) = whatif.preflight(Cluster(2), deployment("web", 3), budget("web", minAvailable=1), scaler).findings
    assert finding.id == BLOCKED and "minimum of 1 replica" in finding.message and f"{kind}/web to 2" in finding.hint


@pytest.mark.parametrize(("strategy", "seconds"), [(rolling(1, 1), 5), (RECREATE, 90)])
def test_stopping_the_only_replica_first_fails_from_a_minute_on_and_released_ids_accept_it(strategy, seconds):
    objects = [with_spec(starting_in(seconds, deployment("web", 1)), strategy=strategy), autoscaler("web", minReplicas=1)]
    answer = whatif.preflight(Cluster(2), objects)
    first, away = answer.findings
    assert (first.kind, first.harmful, away.field) == ("stop-first", seconds > 60, "spec.minReplicas")
    assert ("2 problems (1 single replica)" if seconds > 60 else "1 rollout with the only replica stopped first") in answer.summary
    assert not whatif.preflight(Cluster(2), objects, strict=True, accept=f"{away.kind}:default/Deployment/web").harmful


def test_the_minimum_of_kedas_autoscaler_is_changed_in_its_scaled_object():
    owner = {"apiVersion": "keda.sh/v1alpha1", "kind": "ScaledObject", "name": "queue", "uid": "1", "controller": True}
    scaler = with_metadata(autoscaler("web", minReplicas=1), ownerReferences=[owner])
    (finding,) = whatif.preflight(Cluster.from_snapshot([*dump(installed(GUARDED)), scaler])).findings
    assert (finding.id, finding.field) == ("brief:default/ScaledObject/queue", "spec.minReplicaCount")


@pytest.mark.parametrize(
    ("bad", "field"), [(cron_job("nightly"), "schedule"), (with_metadata(autoscaler("web"), ownerReferences=5), "ownerReferences")]
)
def test_a_malformed_object_is_named(bad, field):
    with pytest.raises(ValueError, match=field):
        whatif.preflight(Cluster(1), bad)


def test_scripts_that_are_not_followed_share_one_warning():
    waiting = [{"name": name, "image": "tools:1", "command": ["sh", "-c", f"until ping {name}; do :; done"]} for name in ("db", "queue")]
    answer = whatif.preflight(Cluster(1), deployment("web", 1, initContainers=waiting))
    (warning,) = (each for each in answer.warnings if "not followed" in each)
    assert warning.endswith("db, queue")
