"""What ``kubesim run`` says about Jobs that have ended: the makespan and the utilisation, as ``kubesim replay`` gives them."""

from typing import TYPE_CHECKING

from kubesim.cluster.cluster import Cluster
from kubesim.controllers.job.accounting import finished_type
from kubesim.report.units import duration, percent
from kubesim.workload.hooks import is_hook
from kubesim.workload.manifests import Manifest

if TYPE_CHECKING:
    from kubesim.results import Results


def have_jobs_ended(cluster: Cluster, manifest: Manifest | None) -> bool:
    """Whether the manifests have a Job that is no hook of an installation, and no Job of the cluster is unfinished."""
    objects = [item.object for item in manifest.items] if manifest else []
    has_jobs = any(each["kind"] == "Job" and not is_hook(each) for each in objects)
    return has_jobs and all(map(finished_type, cluster.objects("jobs")))


def jobs_sentence(results: "Results") -> str:
    """Return the sentence for the answer, or "" if no Pod of a Job has run to its end."""
    from kubesim.results.metrics import resources_of  # a run without Jobs imports no tables

    makespan_seconds = results.metrics["makespan_seconds"]
    if makespan_seconds is None:
        return ""
    shares = {name: results.metrics[f"{name}_utilisation"] for name in resources_of(results.series)}
    utilisation = ", ".join(f"{name} {percent(share)}" for name, share in shares.items() if share is not None)
    return f"The Jobs have ended, with a makespan of {duration(makespan_seconds)}. The mean utilisation of the run: {utilisation}."
