"""The work that has no Pod on a node now, but needs one later. ``whatif.plan`` must not remove the nodes that it needs.

That is the next run of each CronJob, each suspended Job, and the Pods that have scheduling gates or wait for another scheduler. Each gets
a *stand-in*, which ``hook_room.py`` tries like a hook. Pods that run to completion can take turns, so one of them stands for their
workload, and is deleted before the next is tried. Other Pods keep their room.
"""

from collections import Counter
from typing import NamedTuple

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

# The apiserver puts these on the template of a Job. A stand-in needs its own.
JOB_LABELS = ("controller-uid", "job-name", "batch.kubernetes.io/controller-uid", "batch.kubernetes.io/job-name")


class _Work(NamedTuple):
    workload: str  # as "namespace/Kind/name"
    template: Object  # of its Pods
    replicas: int | None  # None if its Pods run to completion


def later_work(cluster: Cluster, manifest: Manifest) -> list[tuple[str, Item]]:
    """Return (workload, stand-in) for a cluster's later work. All of ``manifest`` but its CronJobs has been applied to the cluster."""
    jobs = _job_templates(cluster, manifest)
    # The Pods that keep running are counted by (workload, *claims), since those of a StatefulSet differ in their claims.
    replicas: Counter[tuple[str, ...]] = Counter()
    templates = {}
    for pod, _ in deferred_pods(cluster):
        workload = workload_of(cluster, pod)
        if pod["spec"].get("restartPolicy", "Always") == "Always":
            key = (workload, *claims_of_pod(pod))
            replicas[key] += 1
            templates[key] = template_from(pod)
        else:
            jobs[workload] = template_from(pod)
    work = [_Work(key[0], templates[key], count) for key, count in replicas.items()]
    work += (_Work(workload, template, replicas=None) for workload, template in sorted(jobs.items()))
    if not work:
        return []
    stand_ins = from_objects([_stand_in(f"later-{number}", each) for number, each in enumerate(work)])
    return [(each.workload, item) for each, item in zip(work, stand_ins.items, strict=True)]


def _job_templates(cluster: Cluster, manifest: Manifest) -> dict[str, Object]:
    """Return the Pod template of each CronJob and suspended Job. That of the manifest replaces the cluster's."""
    given = (item.object for item in manifest.items if (item.object["apiVersion"], item.object["kind"]) == ("batch/v1", "CronJob"))
    found = {workload_key(each): value_at(each, "spec.jobTemplate.spec.template") for each in (*cluster.objects("cronjobs.batch"), *given)}
    found |= {workload_key(job): job["spec"]["template"] for job in cluster.objects("jobs.batch") if job["spec"].get("suspend")}
    dropped = dropped_keys(manifest)
    # The manifest's CronJobs have not been validated, so one may lack its Pod spec.
    return {name: template for name, template in found.items() if name not in dropped and isinstance(value_at(template, "spec"), dict)}


def _stand_in(name: str, work: _Work) -> Object:
    """Return a ReplicaSet with a workload's Pod template, or a Job that is a Helm hook if its Pods run to completion."""
    namespace, _, kind_and_name = work.workload.partition("/")
    labels = value_at(work.template, "metadata.labels")
    labels = {key: value for key, value in labels.items() if key not in JOB_LABELS} if isinstance(labels, dict) else {}
    # With this annotation, admission adds what it added to the workload's dumped Pods, such as a sidecar.
    template = {"metadata": {"labels": labels, "annotations": {ADMIT_AS: kind_and_name}}, "spec": work.template["spec"]}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "namespace": namespace}, "spec": {"template": template}}
    if work.replicas is not None:
        return replica_set_like(job, work.replicas)
    return with_annotations(with_metadata(job, name=f"kubesim-{name}"), {"helm.sh/hook": "post-install"})
