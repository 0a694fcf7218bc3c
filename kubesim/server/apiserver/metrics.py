"""The API server's /metrics endpoint: kube-apiserver's main series, with upstream's names and labels, in Prometheus text format.

Requests are counted when they complete, and watches when they end.

Upstream: apiserver/pkg/endpoints/metrics, storage/etcd3/metrics.
"""

import resource
import sys
from collections.abc import Mapping
from typing import Any

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, generate_latest

from kubesim.api.conditions import is_true
from kubesim.apiserver.server import ApiServer
from kubesim.kernel.time import SECOND
from kubesim.server.apiserver.call import Call

DURATION_BUCKETS_SECONDS = (
    0.005,
    0.025,
    0.05,
    0.1,
    0.2,
    0.4,
    0.6,
    0.8,
    1.0,
    1.25,
    1.5,
    2.0,
    3.0,
    4.0,
    5.0,
    6.0,
    8.0,
    10.0,
    15.0,
    20.0,
    30.0,
    45.0,
    60.0,
)
PENDING_MAX = 512  # how many completed requests are buffered before they are added to the Prometheus series
VERB_LABELS = {"create": "POST", "update": "PUT"}
APPLY_CONTENT_TYPE = "application/apply-patch"
LabelValues = tuple[str, ...]  # a value for each label in LABEL_NAMES
LABEL_NAMES = ("version", "group", "resource", "subresource", "scope", "verb", "component")


class RequestMetrics:
    """Counts and durations of completed requests."""

    def __init__(self) -> None:
        self.completed_count = 0
        # (labels, status code, seconds) of the requests that are not yet in ``registry``.
        # They are buffered because creating a Prometheus series is slow, and a test server is rarely scraped.
        self._pending: list[tuple[LabelValues, int, float]] = []
        self.registry = registry = CollectorRegistry()
        names = (*LABEL_NAMES, "dry_run")
        self._counts = Counter("apiserver_request_total", "Counter of apiserver requests.", (*names, "code"), registry=registry)
        self._seconds = Histogram(
            "apiserver_request_duration_seconds", "Response latency.", names, registry=registry, buckets=DURATION_BUCKETS_SECONDS
        )

    def add(self, call: Call, status: int, seconds: float) -> None:
        """Count a request."""
        labels = (*labels_of(call), "All" if call.is_dry_run else "")
        self.completed_count += 1
        self._pending.append((labels, status, seconds))
        if len(self._pending) >= PENDING_MAX:
            self.flush()

    def flush(self) -> None:
        """Bring ``registry`` up to date."""
        for labels, status, seconds in self._pending:
            self._counts.labels(*labels, status).inc()
            self._seconds.labels(*labels).observe(seconds)
        self._pending.clear()


def labels_of(call: Call) -> LabelValues:
    """The metric label values of a request."""
    target, route = call.target, call.route
    verb = VERB_LABELS.get(target.verb) or target.verb.upper()
    if verb == "PATCH" and call.headers.get("content-type", "").startswith(APPLY_CONTENT_TYPE):
        verb = "APPLY"
    if route is None:  # non-resource or unknown paths are unbounded, so they are not used as labels
        return ("", "", "", "", "", verb, "apiserver")
    collection_scope = "namespace" if target.namespace else "cluster"
    scope = "resource" if target.name or target.verb == "create" else collection_scope
    return (route.version, route.group, route.plural, target.subresource, scope, verb, "apiserver")


def metrics_text(server: ApiServer, requests: RequestMetrics, watches: Mapping[LabelValues, int], build: Mapping[str, str]) -> str:
    """Render the response of /metrics. O(resources + series).

    ``watches`` is the number of open watches for each set of labels, and ``build`` is the document that /version serves.
    """
    registry, usage = CollectorRegistry(), resource.getrusage(resource.RUSAGE_SELF)

    def gauge(name: str, text: str, labels: Any = ()) -> Gauge:
        return Gauge(name, text, labels, registry=registry)

    series = gauge("apiserver_longrunning_requests", "Gauge of all active long-running apiserver requests.", LABEL_NAMES)
    for label_values, count in watches.items():
        series.labels(*label_values).set(count)
    series = gauge("apiserver_resource_objects", "Number of stored objects by resource.", ("resource", "group"))
    for name, stored in sorted(server.registry.by_name.items()):
        plural, _, group = name.partition(".")
        series.labels(plural, group).set(server.store.range(*stored.range(""), count_only=True).count)
    series = gauge("aggregator_unavailable_apiservice", "Whether an APIService is marked as unavailable.", ("name",))
    for name, service in sorted(server.api_services.known.items()):
        series.labels(name).set(not is_true(service, "Available"))
    names = {"git_version": "gitVersion", "go_version": "goVersion", "major": "major", "minor": "minor", "platform": "platform"}
    gauge("kubernetes_build_info", "The version that is served.", names).labels(*(build[key] for key in names.values())).set(1)
    gauge("etcd_mvcc_revision", "The revision of the store.").set(server.store.revision)
    gauge("kubesim_time_seconds", "The virtual time.").set(server.kernel.now_ns / SECOND)
    gauge("process_max_resident_memory_bytes", "Peak resident memory.").set(usage.ru_maxrss * (1 if sys.platform == "darwin" else 1024))
    Counter("process_cpu_seconds_total", "CPU time spent in seconds.", registry=registry).inc(usage.ru_utime + usage.ru_stime)
    requests.flush()
    return (generate_latest(requests.registry) + generate_latest(registry)).decode()
