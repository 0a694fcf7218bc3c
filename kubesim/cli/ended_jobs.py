"""What ``kubesim run`` says once all Jobs have ended: their makespan and the cluster's utilisation, as ``kubesim replay`` does.

The cluster is empty by then, so its final state tells nothing about how well the Jobs have used it.
"""

from typing import TYPE_CHECKING

from kubesim.cluster.cluster import Cluster
from kubesim.controllers.job.accounting import finished_type
from kubesim.report.units import duration, percent
from kubesim.workload.hooks import is_hook
from kubesim.workload.manifests import Manifest

if TYPE_CHECKING:
    from kubesim.results import Results


def has_jobs(manifest: Manifest | None) -> bool:
    """Return whether the manifests have a Job. An installation hook, such as a Helm chart's database migration, does not count."""
    objects = [item.object for item in manifest.items] if manifest else []
    return any(each["kind"] == "Job" and not is_hook(each) for each in objects)


def have_jobs_ended(cluster: Cluster, manifest: Manifest | None) -> bool:
    """Return whether the manifests have a Job, and every Job in the cluster is complete or has failed."""
    return has_jobs(manifest) and all(map(finished_type, cluster.objects("jobs")))


def ended_jobs_sentence(results: "Results") -> str:
    """Return a sentence with the makespan and each resource's utilisation, or "" if no Pod of a Job has run to its end."""
    from kubesim.results.metrics import resources_of  # deferred, so that a run without Jobs starts faster

    makespan_seconds = results.metrics["makespan_seconds"]
    if makespan_seconds is None:
        return ""
    share_by_resource = {name: results.metrics[f"{name}_utilisation"] for name in resources_of(results.series)}
    utilisation = ", ".join(f"{name} {percent(share)}" for name, share in share_by_resource.items() if share is not None)
    return f"The Jobs have ended, with a makespan of {duration(makespan_seconds)}. The mean utilisation of the run: {utilisation}."
