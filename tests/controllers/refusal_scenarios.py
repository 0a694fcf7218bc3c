"""Scenarios that together make every controller send its requests. Each is a generator, and the cluster settles at each ``yield``."""

from kubesim.apiserver.requests import create
from kubesim.testing import builders
from tests.controllers.device_objects import manifests as device_manifests
from tests.controllers.device_objects import pod as pod_with_device

DISK = "disk.example.com"


def make(api_version, kind, name, **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def workload(kind, name="web", image="web:1", replicas=2, **spec):
    full = {**builders.deployment(name, replicas, image=image)["spec"], **spec}
    if kind == "DaemonSet":
        del full["replicas"]
    return make("apps/v1", kind, name, spec=full)


def job_spec(seconds, **spec):
    container = {"name": "main", "image": "busybox", "command": ["sleep", str(seconds)]}
    return {"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}, **spec}


def claim_spec(size="1Gi", **spec):
    return {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, **spec}


def names(cluster, kind):
    return sorted(each["metadata"]["name"] for each in cluster.list(kind))


def refuse(cluster, operation, resource, unless="false"):
    """Install the admission policy "refuse", which denies an operation on a resource."""
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": [resource]}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": unless}]}
    binding = {"policyName": "refuse", "validationActions": ["Deny"]}
    kinds = {"ValidatingAdmissionPolicy": policy, "ValidatingAdmissionPolicyBinding": binding}
    cluster.apply([make("admissionregistration.k8s.io/v1", kind, "refuse", spec=spec) for kind, spec in kinds.items()])


def deployment(cluster):
    cluster.apply(workload("Deployment"), builders.service("web"))
    yield
    cluster.apply(workload("Deployment", image="web:2", revisionHistoryLimit=0))
    yield
    cluster.delete("Service", "web")
    cluster.delete("Deployment", "web", propagationPolicy="Foreground")
    yield


def ownership(cluster):
    cluster.apply(builders.pod("stray", labels={"app": "web"}))
    yield
    cluster.apply(workload("ReplicaSet"))
    yield
    cluster.patch("Pod", "stray", {"metadata": {"labels": {"app": "other"}}})
    yield
    cluster.delete("ReplicaSet", "web", propagationPolicy="Orphan")
    yield
    template = workload("ReplicaSet")["spec"]["template"]
    cluster.apply(make("v1", "ReplicationController", "web", spec={"replicas": 3, "template": template}))
    yield
    cluster.delete("ReplicationController", "web")
    yield


def daemon_set(cluster):
    cluster.apply(workload("DaemonSet"))
    yield
    cluster.apply(workload("DaemonSet", image="web:2", revisionHistoryLimit=0))
    yield


def stateful_set(cluster):
    retention = {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}, "podManagementPolicy": "Parallel"}
    spec = {"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim_spec()}], "revisionHistoryLimit": 0, **retention}
    cluster.apply(workload("StatefulSet", **spec))
    yield
    cluster.apply(workload("StatefulSet", image="web:2", replicas=1, **spec))
    yield


def jobs(cluster):
    cluster.apply(make("batch/v1", "Job", "short", spec=job_spec(5, completions=2, ttlSecondsAfterFinished=200)))
    yield
    spec = job_spec(9000, parallelism=2)
    spec["template"]["metadata"] = {"annotations": {"kubesim.dev/stop-exit-code": "143"}}  # or it could succeed before it is counted
    cluster.apply(make("batch/v1", "Job", "long", spec=spec))
    yield
    cluster.patch("Job", "long", {"spec": {"parallelism": 1}})
    yield
    cluster.patch("Job", "long", {"spec": {"activeDeadlineSeconds": 1}})
    yield


def cron_jobs(cluster):
    for name, seconds, spec in (("report", 5, {"successfulJobsHistoryLimit": 0}), ("sync", 9000, {"concurrencyPolicy": "Replace"})):
        spec |= {"schedule": "1,4 * * * *", "jobTemplate": {"spec": job_spec(seconds)}}
        cluster.apply(make("batch/v1", "CronJob", name, spec=spec))
    cluster.run_for("10m")
    cluster.patch("CronJob", "report", {"metadata": {"labels": {"synced": "again"}}})  # as upstream, only a sync trims the history again
    yield


def policies(cluster):
    budget = {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}
    cluster.apply(workload("Deployment", replicas=1), builders.autoscaler(minReplicas=2))
    cluster.set_demand("Deployment", "web", cpu=0.1)
    cluster.apply(make("policy/v1", "PodDisruptionBudget", "web", spec=budget))
    yield
    cluster.apply(make("v1", "ResourceQuota", "all", spec={"hard": {"pods": "5"}}))
    rbac, rule = "rbac.authorization.k8s.io/v1", {"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}
    cluster.apply(make(rbac, "ClusterRole", "all", aggregationRule={"clusterRoleSelectors": [{"matchLabels": {"part": "yes"}}]}))
    cluster.apply({**make(rbac, "ClusterRole", "", rules=[rule]), "metadata": {"name": "part", "labels": {"part": "yes"}}})
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    spec = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "true"}]}
    cluster.apply(make("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy", "any", spec=spec))
    yield


def namespace(cluster):
    cluster.apply(builders.namespace("shop"))
    yield
    token = {"name": "token", "namespace": "shop", "annotations": {"kubernetes.io/service-account.name": "default"}}
    cluster.apply(
        builders.pod(namespace="shop"), {**make("v1", "Secret", "", type="kubernetes.io/service-account-token"), "metadata": token}
    )
    yield
    cluster.delete("Namespace", "shop")
    yield


def networking(cluster):
    subsets = [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 80}]}]
    cluster.apply(make("v1", "Service", "outside", spec={"ports": [{"port": 80}]}), make("v1", "Endpoints", "outside", subsets=subsets))
    cluster.apply(builders.service("web", type="LoadBalancer", loadBalancerIP="198.18.0.50"))
    cluster.apply(make("networking.k8s.io/v1", "ServiceCIDR", "more", spec={"cidrs": ["10.200.0.0/24"]}))
    yield
    cluster.apply(builders.service("next", type="LoadBalancer", loadBalancerIP="198.18.0.50"))
    yield
    cluster.patch("Service", "web", {"spec": {"loadBalancerIP": "198.18.0.60"}})
    yield
    cluster.delete("Service", "web")
    cluster.delete("Endpoints", "outside")
    yield


def nodes(cluster):
    cluster.apply(builders.pod("first", nodeName="node-1"), builders.pod("second", nodeName="node-1"))
    yield
    cluster.fail_node("node-1")
    yield
    cluster.delete("Node", "node-1")
    yield
    cluster.apiserver.call(create("nodes", "", make("v1", "Node", "bare")))  # it has no kubelet, and so no Pod CIDR
    yield


def volumes(cluster):
    annotations = {"kubesim.dev/capacity": "10Gi", "kubesim.dev/volumes-per-node": "4"}
    driver = make("storage.k8s.io/v1", "CSIDriver", DISK, spec={"storageCapacity": True})
    driver["metadata"]["annotations"] = annotations
    cluster.apply(driver, make("storage.k8s.io/v1", "StorageClass", "fast", provisioner=DISK, allowVolumeExpansion=True))
    cluster.apply(make("storage.k8s.io/v1", "VolumeAttributesClass", "gold", driverName=DISK, parameters={"iops": "9"}))
    cluster.apply(make("v1", "PersistentVolumeClaim", "data", spec=claim_spec(storageClassName="fast")))
    scratch = {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": claim_spec()}}}
    cluster.apply(builders.pod("db", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}, scratch]))
    yield
    cluster.patch("PersistentVolumeClaim", "data", {"spec": claim_spec("2Gi")})
    yield
    cluster.delete("Pod", "db")
    cluster.delete("PersistentVolumeClaim", "data")
    cluster.delete("VolumeAttributesClass", "gold")
    yield


def snapshots(cluster):
    version = "snapshot.storage.k8s.io/v1"
    cluster.apply(make("v1", "PersistentVolumeClaim", "data", spec=claim_spec()))
    cluster.apply(make(version, "VolumeSnapshotClass", "all", driver="csi.kubesim.dev", deletionPolicy="Delete"))
    yield
    cluster.apply(
        make(version, "VolumeSnapshot", "copy", spec={"volumeSnapshotClassName": "all", "source": {"persistentVolumeClaimName": "data"}})
    )
    yield
    cluster.delete("VolumeSnapshot", "copy")
    yield


def devices(cluster):
    cluster.apply(device_manifests(), pod_with_device("train", "30m"))
    yield
    yield
    cluster.apply(pod_with_device("serve", "100h"))
    yield
    cluster.apply(device_manifests(taints=[{"key": "broken", "effect": "NoExecute"}]))
    yield


SCENARIOS = (
    deployment,
    ownership,
    daemon_set,
    stateful_set,
    jobs,
    cron_jobs,
    policies,
    namespace,
    networking,
    nodes,
    volumes,
    snapshots,
    devices,
)
