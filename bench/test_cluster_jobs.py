"""A day of batch work: 200 CronJobs that run every quarter of an hour, and 800 Jobs that are there from the start.

The work is asserted: every Job that was due has run, and history limits hold.
"""

import time

from kubesim import Cluster

SMOKE_DIVISOR = 50
JOB = {
    "template": {
        "metadata": {"annotations": {"kubesim.dev/run-for": "60s"}},
        "spec": {
            "restartPolicy": "Never",
            "containers": [{"name": "main", "image": "report:1", "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}}}],
        },
    },
}


def test_day_of_jobs(benchmark, size: str) -> None:
    nodes, cronjobs, hours = (1000, 200, 24) if size == "full" else (1000 // SMOKE_DIVISOR, 200 // SMOKE_DIVISOR, 1)
    cluster = Cluster(nodes=nodes, timeline_entries_max=0)
    cluster.apply([
        {
            "apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": f"report-{number}", "namespace": "default"},
            "spec": {"schedule": f"{number % 15}-59/15 * * * *", "jobTemplate": {"spec": JOB}},
        }
        for number in range(cronjobs)
    ])  # fmt: skip
    cluster.apply([
        {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": f"once-{number}", "namespace": "default"}, "spec": JOB}
        for number in range(4 * cronjobs)
    ])
    start = time.perf_counter()
    benchmark.pedantic(lambda: cluster.run_for(f"{hours}h"), rounds=1)
    wall_seconds = time.perf_counter() - start
    created = cluster.metrics.writes()["jobs.batch"]["create"]
    assert 4 * cronjobs * (hours + 1) - cronjobs <= created <= 4 * cronjobs * (hours + 1)
    kept = [job for job in cluster.objects("jobs.batch") if job["metadata"]["name"].startswith("report-")]
    assert 3 * cronjobs <= len(kept) <= 5 * cronjobs
    assert all(job["status"].get("succeeded") for job in cluster.objects("jobs.batch") if not job["status"].get("active"))
    operation = f"a virtual day of {nodes:,} nodes, {cronjobs} CronJobs and {created:,} Jobs"
    benchmark.extra_info.update(room="cluster", operation=operation, count=created, unit="Jobs")
    benchmark.extra_info.update(digest=cluster.digest, wall_seconds=round(wall_seconds, 3))
