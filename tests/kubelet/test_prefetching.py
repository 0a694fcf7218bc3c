"""A path that leads nowhere fails nothing but speed; so a field that is renamed is noticed here."""

from kubesim import Cluster
from kubesim._core.support.prefetch import Prefetcher
from kubesim.kubelet.prefetching import BEFORE_PULL, BEFORE_REPORT, BEFORE_START
from kubesim.workload.generators import deployment


def test_every_path_leads_somewhere() -> None:
    cluster = Cluster(nodes=1)
    cluster.apply(deployment("web", 1, "web:1", {}))
    cluster.run_until_converged()
    worker = cluster.parts.kubelets.worker("default", cluster.list("Pod")[0]["metadata"]["name"])
    for path in (*BEFORE_PULL.paths, *BEFORE_START.paths, *BEFORE_REPORT.paths):
        assert len(Prefetcher(path).reached(worker)) > len(Prefetcher(path.rpartition(".")[0]).reached(worker)), path
