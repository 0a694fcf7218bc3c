"""Every controller at once: whatever goes wrong on the way, the end is that of a run in which nothing did, and then nobody writes any more.

One script gives each controller of the folder something to do. Between its steps watches stall and repeat themselves, requests and answers
are lost, writes meet conflicts, the controller manager dies and nodes lose their power; then all of that ends.
"""

import re
from collections import Counter
from collections.abc import Callable
from functools import cache
from typing import Any

import orjson
import pytest
from hypothesis import example, given, note, settings
from hypothesis import strategies as st

from kubesim.apiserver.requests import Request
from kubesim.controllers import all_controllers
from kubesim.kernel.time import EPOCH_NS
from kubesim.selftest.lab import Lab, job, template, workload
from kubesim.testing import invariants
from kubesim.types import Object
from tests import tally
from tests.property.controllers.disturbed import Disturbed
from tests.property.controllers.rules import Rules
from tests.resync import resync_lab

pytestmark = pytest.mark.slow

OWN = {"apiVersion": "v1", "metadata": {"name": "own"}}
CLAIM = {"accessModes": ["ReadWriteOnce"], "storageClassName": "own", "resources": {"requests": {"storage": "1Gi"}}}


def v1(kind: str, name: str, **fields: Any) -> Object:
    metadata = {"name": name, **fields.pop("metadata", {})}
    return {"apiVersion": fields.pop("apiVersion", "v1"), "kind": kind, "metadata": metadata, **fields}


def batch(name: str, seconds: int, **spec: Any) -> Object:
    return job(name, {"fake/run-for": str(seconds)}, **spec)


def begin(lab: Lab) -> None:
    """Everything that somebody may ask for."""
    lab.kubelets.add_node({"metadata": {"name": "node-4"}})
    storage = {"apiVersion": "storage.k8s.io/v1"}
    lab.create(
        v1("CSIDriver", "own", **storage, metadata={"annotations": {"kubesim.dev/volumes-per-node": "20"}}, spec={"storageCapacity": True})
    )
    lab.create(v1("StorageClass", "own", **storage, provisioner="own", allowVolumeExpansion=True))
    lab.create(v1("VolumeAttributesClass", "gold", **storage, driverName="own", parameters={"iops": "9"}))
    lab.create(v1("PersistentVolumeClaim", "data", spec=CLAIM))
    volumes = [{"name": "d", "persistentVolumeClaim": {"claimName": "data"}}]
    volumes.append({"name": "e", "ephemeral": {"volumeClaimTemplate": {"spec": CLAIM}}})
    lab.create(workload("Deployment", "web", replicas=3))
    lab.create(workload("StatefulSet", "db", replicas=1, serviceName="db", template=template("db", volumes=volumes)))
    lab.create(workload("DaemonSet", "agent"))
    controller = workload("ReplicationController", "old", replicas=1, selector={"app": "old"})
    lab.create({**controller, "apiVersion": "v1"})
    lab.create(batch("work", 3, completions=3, parallelism=2))
    lab.create(batch("short", 1, ttlSecondsAfterFinished=5))
    cron = {"schedule": "* * * * *", "successfulJobsHistoryLimit": 1, "jobTemplate": {"spec": batch("x", 1)["spec"]}}
    lab.create(v1("CronJob", "tick", apiVersion="batch/v1", spec=cron))
    lab.create(v1("Service", "web", spec={"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 80}]}))
    lab.create(v1("Service", "outside", spec={"ports": [{"port": 80}]}))
    lab.create(v1("Endpoints", "outside", subsets=[{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 80}]}]))
    lab.create(
        v1("PodDisruptionBudget", "web", apiVersion="policy/v1", spec={"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}})
    )
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    scaler = {"scaleTargetRef": target, "minReplicas": 4, "maxReplicas": 6}
    lab.create(v1("HorizontalPodAutoscaler", "web", apiVersion="autoscaling/v2", spec=scaler))
    rule = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]
    rbac = "rbac.authorization.k8s.io/v1"
    lab.create(v1("ClusterRole", "part", apiVersion=rbac, metadata={"labels": {"joins": "all"}}, rules=rule))
    lab.create(
        v1("ClusterRole", "whole", apiVersion=rbac, aggregationRule={"clusterRoleSelectors": [{"matchLabels": {"joins": "all"}}]}, rules=[])
    )
    lab.create(v1("ServiceCIDR", "more", apiVersion="networking.k8s.io/v1", spec={"cidrs": ["10.97.0.0/24"]}))
    token = {"annotations": {"kubernetes.io/service-account.name": "default"}}
    lab.create(v1("Secret", "token", metadata=token, type="kubernetes.io/service-account-token"))
    lab.create(v1("Namespace", "other"))
    pods = {"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}]}
    checks = {"matchConstraints": pods, "validations": [{"expression": "object.metadata.name != 'never'"}]}
    lab.create(v1("ValidatingAdmissionPolicy", "names", apiVersion="admissionregistration.k8s.io/v1", spec=checks))
    devices = {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]}}
    lab.create(v1("ResourceClaimTemplate", "gpu", apiVersion="resource.k8s.io/v1", spec={"spec": devices}))
    claims = [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]
    lab.create(v1("Pod", "waiting", spec={**template("waiting")["spec"], "resourceClaims": claims}))

    lab.create(v1("ResourceQuota", "all", spec={"hard": {"pods": "200", "services": "20"}}))  # last: until its status is there it refuses


def change(lab: Lab) -> None:
    """Then they want something else."""
    lab.merge("deployments.apps", "web", {"spec": {"template": {"metadata": {"annotations": {"version": "2"}}}}})
    lab.merge("statefulsets.apps", "db", {"spec": {"replicas": 1, "template": {"metadata": {"annotations": {"version": "2"}}}}})
    lab.merge("daemonsets.apps", "agent", {"spec": {"template": {"metadata": {"annotations": {"version": "2"}}}}})
    if lab.get("persistentvolumeclaims", "data")["status"].get("phase") == "Bound":
        lab.merge("persistentvolumeclaims", "data", {"spec": {"resources": {"requests": {"storage": "2Gi"}}}})
    lab.create(
        v1(
            "ConfigMap",
            "child",
            metadata={"ownerReferences": [{**OWNER, "uid": lab.get("replicationcontrollers", "old")["metadata"]["uid"]}]},
        )
    )


OWNER = {"apiVersion": "v1", "kind": "ReplicationController", "name": "old"}


def finish(lab: Lab) -> None:
    """And some of it goes."""
    lab.merge("cronjobs.batch", "tick", {"spec": {"suspend": True}})
    lab.delete("replicationcontrollers", "old", propagationPolicy="Background")
    lab.delete("jobs.batch", "work", propagationPolicy="Foreground")
    lab.call(Request("delete", "namespaces", "", "other"))
    lab.call(Request("delete", "volumeattributesclasses.storage.k8s.io", "", "gold"))
    lab.call(Request("delete", "servicecidrs.networking.k8s.io", "", "more"))


SCRIPT: tuple[Callable[[Lab], None], ...] = (begin, change, finish)
HELD = (
    "pods",
    "nodes",
    "services",
    "persistentvolumeclaims",
    "persistentvolumes",
    "jobs.batch",
    "replicasets.apps",
    "configmaps",
    "namespaces",
)
FAULTS = st.one_of(
    st.tuples(st.just("hold"), st.sampled_from(HELD)),
    st.tuples(st.just("repeat"), st.sampled_from(HELD)),
    st.tuples(st.just("requests"), st.sampled_from(["lost", "unanswered", "conflict"]), st.integers(2, 7)),
    st.tuples(st.just("crash")),
    st.tuples(st.just("node"), st.integers(1, 3)),
)
SCHEDULES = st.lists(st.tuples(FAULTS, st.sampled_from([0.0, 0.1, 1.0, 15.0, 70.0])), min_size=1, max_size=4)


class Trial(Disturbed):
    """A cluster that goes through the script."""

    def __init__(self, seed: int = 0) -> None:
        super().__init__(seed=seed, runs_optional_controllers=True)
        self.rules = Rules(self.lab)
        self.writers: Counter[str] = Counter()
        self.lab.server.audit.append(lambda now_ns, request, obj, revision: self.writers.update([request.user]))

    def disturb(self, kind: str, *arguments: Any) -> None:
        super().disturb(kind, *arguments)
        if kind == "crash":
            self.rules.follow()
        elif kind == "requests":
            self.rules.may_lose_responses = arguments[0] == "unanswered"

    def release(self) -> None:
        super().release()
        self.rules.may_lose_responses = False

    def heal(self) -> None:
        super().heal()
        self.rules.may_lose_responses = False

    def end(self) -> Counter[str]:
        """Everything that is left, when it has come to rest."""
        self.lab.run(1500)  # the longest back-off of a key is 1000 s
        tally.passed(self.lab.kernel.now_ns - EPOCH_NS)
        before = len(self.lab.writes)
        self.lab.run(300)
        late = [(verb, resource, obj["metadata"]["name"]) for verb, resource, obj in self.lab.writes[before:] if "leases" not in resource]
        assert late == [], "E13: writes in a converged cluster"
        assert invariants.promises(self.lab.cluster.objects) == []
        shape = shape_of(self.lab)
        resync_lab(self.lab)
        return shape


# What differs between two runs of one script: times, addresses, places, identities, and how often something was tried.
FREE = re.compile(
    r"(uid|resourceVersion|generation|observedGeneration|.*[tT]ime(stamp)?|startedAt|finishedAt|nodeName|hostIPs?|podIPs?|containerID|imageID"
    r"|clusterIPs?|nodePort|ip|restartCount|lastState|images|volumes(Attached|InUse)|failed|desiredReplicas|token|ca\.crt|selected-node|uncountedTerminatedPods|zone)"
)
TEXT = re.compile(
    r"[0-9a-f]{8}-[0-9a-f-]{27}|\d{4}-\d\d-\d\dT[\d:.]+Z|\b\d+\.\d+\.\d+\.\d+(/\d+)?|node-\d|(?<=tick)-\d{8}|csi-[0-9a-f]{64}"
)
LEFT_OUT = ("events", "leases.coordination.k8s.io", "ipaddresses.networking.k8s.io", "nodes", "csinodes.storage.k8s.io")


def shape_of(lab: Lab) -> Counter[str]:
    """All objects as texts without what is free; generated names are folded."""
    objects = [obj for name in lab.server.registry.by_name if name not in LEFT_OUT for obj in lab.server.peek_all(name)]
    objects = [obj for obj in objects if (obj["kind"], (obj.get("status") or {}).get("phase")) != ("Pod", "Failed")]  # a Job keeps them
    names = {obj["metadata"]["name"]: f"{obj['metadata']['generateName']}*" for obj in objects if obj["metadata"].get("generateName")}

    def folded(value: Any) -> Any:
        if isinstance(value, dict):
            found = {folded(key): folded(each) for key, each in value.items() if not FREE.fullmatch(key.rpartition("/")[2])}
            return {key: each for key, each in found.items() if each != {}}
        if isinstance(value, list):
            return sorted((folded(each) for each in value), key=lambda each: orjson.dumps(each, option=orjson.OPT_SORT_KEYS))
        return TEXT.sub("?", names.get(value, value)) if isinstance(value, str) else value

    return Counter(orjson.dumps(folded(obj), option=orjson.OPT_SORT_KEYS).decode() for obj in objects)


@cache
def undisturbed() -> tuple[Counter[str], Counter[str]]:
    """The end, and who wrote how much, when nothing goes wrong."""
    trial = Trial()
    for step in SCRIPT:
        step(trial.lab)
        trial.lab.run(100)
    return trial.end(), trial.writers


def test_the_script_gives_every_controller_something_to_do() -> None:
    # What these do is done by a test of their own: nothing here is forgotten by a node, asks for a certificate or is a snapshot.
    idle = {
        "certificatesigningrequest-approving-controller",
        "certificatesigningrequest-signing-controller",
        "pod-garbage-collector-controller",
    }
    idle |= {
        "certificatesigningrequest-cleaner-controller",
        "snapshot-controller",
        "taint-eviction-controller",
        "resourceclaim-reservations",
        "device-taint-eviction-controller",
    }
    idle |= {"persistentvolume-expander-controller", "node-ipam-controller"}
    _, writers = undisturbed()
    unused = {controller.name for controller in all_controllers(True, True)} - writers.keys() - idle
    assert not unused, f"in a step of SCRIPT in this file, create an object that makes {sorted(unused)} write"


@pytest.mark.parametrize("seed", [1, 2])
def test_the_end_does_not_hang_on_the_seed(seed: int) -> None:
    trial = Trial(seed)
    for step in SCRIPT:
        step(trial.lab)
        trial.lab.run(100)
    assert trial.end() == undisturbed()[0]


@settings(max_examples=10, deadline=None)
@example(0, ([(("hold", "pods"), 0.0)], [(("crash",), 0.0)], [(("hold", "pods"), 0.0)]))
@example(0, ([(("hold", "pods"), 0.0)], [(("requests", "unanswered", 2), 0.0), (("hold", "pods"), 0.1)], [(("crash",), 1.0)]))
@given(st.integers(0, 2**32), st.tuples(SCHEDULES, SCHEDULES, SCHEDULES))
def test_the_end_is_that_of_a_run_without_faults(seed: int, schedules: tuple[list[Any], ...]) -> None:
    trial = Trial(seed)
    for step, schedule in zip(SCRIPT, schedules):
        step(trial.lab)
        for fault, wait in schedule:
            note(f"{trial.lab.kernel.now_ns} {fault}")
            trial.disturb(*fault)
            trial.lab.run(wait)
        trial.heal()
        trial.lab.run(400)
    end, wanted = trial.end(), undisturbed()[0]
    assert (sorted(wanted - end), sorted(end - wanted)) == ([], [])
