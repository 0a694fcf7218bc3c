"""The work that has no Pod on a node now, but needs one later. ``whatif.plan`` must not remove the nodes that it needs.

That is the next run of each CronJob, each suspended Job, and the Pods that have scheduling gates or wait for another scheduler. Each gets
a *stand-in*, which ``hook_room.py`` tries like a hook. Pods that run to completion can take turns, so one of them stands for their
workload, and is deleted before the next is tried. Other Pods keep their room.
"""

from collections import Counter

from kubesim.api.meta import with_annotations, with_metadata
from kubesim.api.reading.documents import value_at
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.install.installing import dropped_keys
from kubesim.controllers.volume import claims_of_pod
from kubesim.snapshot.admission import ADMIT_AS
from kubesim.snapshot.replacer import template_from
from kubesim.types import Object
from kubesim.whatif.demand import deferred_pods, replica_set_like, workload_key
from kubesim.whatif.pods import workload_of
from kubesim.workload.manifests import Item, Manifest, from_objects

JOB_LABELS = ("controller-uid", "job-name", "batch.kubernetes.io/controller-uid", "batch.kubernetes.io/job-name")  # the apiserver's own


def later_work(cluster: Cluster, manifest: Manifest) -> list[tuple[str, Item]]:
    """Return (workload, stand-in) for the later work of a cluster to which ``manifest`` has been applied, except for its CronJobs."""
    jobs = _job_templates(cluster, manifest)
    replicas: Counter[tuple[str, ...]] = Counter()  # by workload and claims, since a StatefulSet's Pods have different ones
    templates = {}
    for pod, _ in deferred_pods(cluster):
        workload = workload_of(cluster, pod)
        if pod["spec"].get("restartPolicy", "Always") == "Always":
            key = (workload, *claims_of_pod(pod))
            replicas[key] += 1
            templates[key] = template_from(pod)
        else:
            jobs[workload] = template_from(pod)
    work = [(key[0], templates[key], count) for key, count in replicas.items()]
    work += ((workload, template, None) for workload, template in sorted(jobs.items()))
    stand_ins = [_stand_in(f"later-{number}", *each) for number, each in enumerate(work)]
    return list(zip((workload for workload, _, _ in work), from_objects(stand_ins).items, strict=True)) if work else []


def _job_templates(cluster: Cluster, manifest: Manifest) -> dict[str, Object]:
    """Return the Pod template of each CronJob and suspended Job. That of the manifest replaces the cluster's."""
    given = (item.object for item in manifest.items if (item.object["apiVersion"], item.object["kind"]) == ("batch/v1", "CronJob"))
    found = {workload_key(each): value_at(each, "spec.jobTemplate.spec.template") for each in (*cluster.objects("cronjobs.batch"), *given)}
    found |= {workload_key(job): job["spec"]["template"] for job in cluster.objects("jobs.batch") if job["spec"].get("suspend")}
    dropped = dropped_keys(manifest)
    # The manifest's CronJobs have not been validated.
    return {name: template for name, template in found.items() if name not in dropped and isinstance(value_at(template, "spec"), dict)}


def _stand_in(name: str, workload: str, template: Object, replicas: int | None) -> Object:
    """Return a ReplicaSet with a workload's Pod template, or without ``replicas`` a Job that is a hook."""
    namespace, _, kind_and_name = workload.partition("/")
    labels = value_at(template, "metadata.labels")
    labels = {key: value for key, value in labels.items() if key not in JOB_LABELS} if isinstance(labels, dict) else {}
    # With this annotation, admission adds what it added to the workload's dumped Pods, such as a sidecar.
    template = {"metadata": {"labels": labels, "annotations": {ADMIT_AS: kind_and_name}}, "spec": template["spec"]}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "namespace": namespace}, "spec": {"template": template}}
    if replicas is not None:
        return replica_set_like(job, replicas)
    return with_annotations(with_metadata(job, name=f"kubesim-{name}"), {"helm.sh/hook": "post-install"})
