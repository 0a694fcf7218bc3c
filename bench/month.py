"""Print the memory of a process over a virtual month of CronJobs: ``python -m bench.month``."""

import os

from bench.figures import markdown, peak_memory_bytes
from bench.test_cluster_jobs import JOB
from kubesim import Cluster

if __name__ == "__main__":
    cluster, rows = Cluster(nodes=10), []
    spec = {"schedule": "*/10 * * * *", "jobTemplate": {"spec": JOB}}
    cluster.apply([{"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec} for name in "abcde"])
    for day in range(3, 31, 3):
        job_count = cluster.run_for("72h").metrics.writes()["jobs.batch"]["create"]
        assert job_count >= 5 * (144 * day - 1), job_count
        rows.append((str(day), f"{job_count:,}", f"{peak_memory_bytes(os.getpid()) / 1e6:.1f}"))
    print(markdown(("day", "Jobs", "peak MB"), rows))
