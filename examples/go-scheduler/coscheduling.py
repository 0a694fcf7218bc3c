"""The Coscheduling plugin of kubernetes-sigs/scheduler-plugins as the scheduler of a replay.

Run it in a folder with a checkout of that project, in which ``kubesim go build -o scheduler ./cmd/scheduler`` has run:

    kubesim replay TRACE --external-scheduler coscheduling.py:coscheduling
"""

import kubesim

CHECKOUT = "scheduler-plugins"


def with_pod_group(job, pod):
    """Replace a gang's built-in PodGroup with the plugin's own, which a label names."""
    gang = pod["spec"].pop("schedulingGroup", None)
    if gang is None:
        return [pod]
    name = gang["podGroupName"]
    pod["metadata"].setdefault("labels", {})["scheduling.x-k8s.io/pod-group"] = name
    metadata = {"name": name, "namespace": pod["metadata"]["namespace"]}
    return [{"apiVersion": "scheduling.x-k8s.io/v1alpha1", "kind": "PodGroup", "metadata": metadata, "spec": {"minMember": job.pods}}, pod]


PLUGINS = {"multiPoint": {"enabled": [{"name": "Coscheduling"}], "disabled": [{"name": "PrioritySort"}]}}
# Without a back-off, the Pods of a gang that does not fit wake each other without a pause, which takes very long in virtual time.
ARGUMENTS = [{"name": "Coscheduling", "args": {"podGroupBackoffSeconds": 10}}]
coscheduling = kubesim.ExternalScheduler(
    [f"{CHECKOUT}/scheduler", "--config", "{config}", "--secure-port", "0"],
    name="coscheduling",
    config={"profiles": [{"schedulerName": "coscheduling", "plugins": PLUGINS, "pluginConfig": ARGUMENTS}]},
    objects=with_pod_group,
    manifests=f"{CHECKOUT}/config/crd/bases/scheduling.x-k8s.io_podgroups.yaml",
)
