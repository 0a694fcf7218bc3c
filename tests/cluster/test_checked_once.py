"""A body is validated once for its dry run and its siblings, and again whenever the result could differ."""

from collections import Counter

import pytest

from kubesim import Cluster
from kubesim.apiserver.verbs import create, patch
from kubesim.testing import builders
from tests.api.specimens import JOB_TEMPLATE
from tests.apiserver.test_routes import policy
from tests.controllers.refusal_scenarios import make


def test_a_deployment_and_its_pods_are_validated_once_each(monkeypatch):
    cluster, kinds = Cluster(nodes=1), Counter()
    monkeypatch.setattr(create, "create_errors", lambda kind, obj: kinds.update([kind.kind]))
    cluster.apply(builders.deployment("web", 5))
    assert len(cluster.run_until_converged().list("Pod")) == 5
    assert (kinds["Deployment"], kinds["ReplicaSet"], kinds["Pod"]) == (1, 0, 1)


def test_the_pods_of_a_job_are_validated_once(monkeypatch):
    cluster, kinds = Cluster(nodes=1), Counter()
    monkeypatch.setattr(create, "create_errors", lambda kind, obj: kinds.update([kind.kind]))
    cluster.apply(make("batch/v1", "Job", "batch", spec={"completions": 4, "parallelism": 2, "template": JOB_TEMPLATE}))
    assert cluster.run_until_converged().get("Job", "batch")["status"]["succeeded"] == 4
    assert (kinds["Job"], kinds["Pod"]) == (1, 1)


def test_a_patch_is_computed_again_only_if_its_object_has_changed(monkeypatch):
    def counted(*arguments):
        calls.append(arguments)
        return apply_patch(*arguments)

    cluster, calls, apply_patch = Cluster(nodes=0), [], patch.apply_patch
    monkeypatch.setattr(patch, "apply_patch", counted)
    first, second, third, fourth = (make("v1", "ConfigMap", "settings", data={key: "1"}) for key in "abcd")
    cluster.apply(first)
    cluster.apply(second)
    assert len(calls) == 1
    cluster.apply(third, fourth)
    assert cluster.get("ConfigMap", "settings")["data"] == {"d": "1"}


@pytest.mark.parametrize(
    "rule",
    [
        make("v1", "ResourceQuota", "rule", spec={"hard": {"pods": "2"}}),
        make("v1", "LimitRange", "rule", spec={"limits": [{"type": "Container", "max": {"cpu": "1m"}}]}),
        {
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {"name": "default", "labels": {"pod-security.kubernetes.io/enforce": "restricted"}},
        },
        policy("pods", operation="CREATE", expression="false"),
    ],
)
def test_a_new_rule_refuses_the_siblings_of_accepted_pods(rule):
    cluster = Cluster(nodes=1)
    cluster.apply(builders.deployment("web", 2))
    cluster.run_until_converged().apply(rule)
    cluster.run_for("1s").scale("Deployment", "web", 4)
    assert len(cluster.run_for("5s").list("Pod")) == 2


@pytest.mark.parametrize("cause", ["selector", "annotations"])
def test_a_valid_deployment_can_have_an_invalid_replica_set(cause):
    cluster, deployment = Cluster(nodes=1), builders.deployment("web", 1)
    if cause == "selector":
        deployment["spec"]["selector"]["matchExpressions"] = [{"key": "pod-template-hash", "operator": "DoesNotExist"}]
    else:
        deployment["metadata"]["annotations"] = {"a": "x" * (256 * 1024 - 1)}
    cluster.apply(deployment)
    assert not cluster.run_for("1s").list("ReplicaSet")
    assert "ReplicaSetCreateError" in {event["reason"] for event in cluster.list("Event")}
