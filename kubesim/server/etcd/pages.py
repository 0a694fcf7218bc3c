"""An etcd member's HTTP endpoints for health, readiness, version and metrics.

Each handler gets the member's API state (``context``), the URL's query string, and a callback that sends the response.

Upstream: etcd ``server/etcdserver/api/etcdhttp``.
"""

from collections.abc import Callable, Sequence
from functools import partial
from urllib.parse import parse_qs

import orjson
from prometheus_client import CollectorRegistry, Counter, Gauge, generate_latest

from kubesim.etcd.api.context import CLUSTER_VERSION, VERSION, Context
from kubesim.etcd.raft import NONE

Respond = Callable[[int, bytes, str], object]  # called with the status, the body and the content type
JSON, TEXT = "application/json", "text/plain; charset=utf-8"
METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"
PROBES = {
    "/livez": ("serializable_read",),
    "/readyz": ("data_corruption", "serializable_read", "linearizable_read", "non_learner"),
}


def version(context: Context, query: str, respond: Respond) -> None:
    """Respond with the versions of the server, the cluster and the storage."""
    body = {"etcdserver": VERSION, "etcdcluster": f"{CLUSTER_VERSION}.0", "storage": context.storage_version}
    respond(200, orjson.dumps(body), JSON)


def health(context: Context, query: str, respond: Respond) -> None:
    """Report whether the member is healthy: it has no alarm, knows a leader, and can complete a linearizable read."""
    options = parse_qs(query)
    excluded = options.get("exclude", [])

    def report(reason: str) -> None:
        body = orjson.dumps({"health": "false" if reason else "true", "reason": reason})
        respond(503 if reason else 200, body, JSON)

    for kind, _ in context.state.alarms.list_active():
        if kind not in excluded:
            report(f"ALARM {kind}")
            return
    if options.get("serializable") == ["true"]:
        report("")
        return
    if context.member.node.raft.lead == NONE:
        report("RAFT NO LEADER")
        return
    context.after_read_barrier(lambda _, error: report(f"RANGE ERROR:{error}" if error is not None else ""))


def probe(checks: Sequence[str], context: Context, query: str, respond: Respond) -> None:
    """Run those checks of a probe that the query does not exclude."""
    excluded = parse_qs(query).get("exclude", [])
    run_checks([name for name in checks if name not in excluded], context, query, respond)


def run_checks(checks: Sequence[str], context: Context, query: str, respond: Respond) -> None:
    """Run the named checks. The response lists them if one fails, or if the query has ``verbose``."""

    def report(_: object, read_error: Exception | None) -> None:
        failures = _failures(context, read_error)
        listing = "".join(f"[-]{name} failed: {failures[name]}\n" if name in failures else f"[+]{name} ok\n" for name in checks)
        if any(name in failures for name in checks):
            respond(503, f"{listing}\n".encode(), TEXT)
        elif "verbose" in parse_qs(query, keep_blank_values=True):
            respond(200, f"{listing}ok\n".encode(), TEXT)
        else:
            respond(200, b"ok\n", TEXT)

    if "linearizable_read" in checks:
        context.after_read_barrier(report)
    else:
        report(None, None)


def _failures(context: Context, read_error: Exception | None) -> dict[str, str]:
    """Return the reason of each check that fails, by name. A serializable read is from memory, and cannot fail."""
    failures = {}
    if context.state.alarms.has("CORRUPT"):
        failures["data_corruption"] = "alarm activated: CORRUPT"
    if read_error is not None:
        failures["linearizable_read"] = str(read_error)
    if context.member.node.raft.learner:
        failures["non_learner"] = "not supported for learner"
    return failures


def metrics(context: Context, query: str, respond: Respond) -> None:
    """Report the metrics, under etcd's names."""
    member, state = context.member, context.state
    raft, store = member.node.raft, state.store
    rows: list[tuple[str, str, str, float]] = [
        ("etcd_server_has_leader", "gauge", "Whether or not a leader exists. 1 is existence, 0 is not.", raft.lead != NONE),
        ("etcd_server_is_leader", "gauge", "Whether or not this member is a leader. 1 if is, 0 otherwise.", member.is_leader),
        ("etcd_server_is_learner", "gauge", "Whether or not this member is a learner. 1 if is, 0 otherwise.", raft.learner),
        ("etcd_server_leader_changes_seen_total", "counter", "The number of leader changes seen.", context.leader_changes),
        ("etcd_server_proposals_committed_total", "gauge", "The total number of consensus proposals committed.", raft.log.committed),
        ("etcd_server_proposals_applied_total", "gauge", "The total number of consensus proposals applied.", member.applied_index),
        ("etcd_server_quota_backend_bytes", "gauge", "Current backend storage quota size in bytes.", context.settings.quota_bytes),
        ("etcd_mvcc_db_total_size_in_bytes", "gauge", "Total size of the database in bytes.", state.backend.file_bytes),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge", "Size of the database in use in bytes.", state.backend.used_bytes),
        ("etcd_debugging_mvcc_current_revision", "gauge", "The current revision of store.", store.revision),
        ("etcd_debugging_mvcc_compact_revision", "gauge", "The revision of the last compaction in store.", store.compact_revision),
        ("etcd_debugging_mvcc_keys_total", "gauge", "Total number of keys.", len(store)),
        ("etcd_debugging_auth_revision", "gauge", "The current revision of auth store.", state.auth.revision),
        ("etcd_debugging_lease_total", "gauge", "Total number of leases.", len(state.leases)),
    ]
    registry = CollectorRegistry()
    for name, kind, description, value in rows:
        (Gauge if kind == "gauge" else Counter)(name, description, registry=registry).inc(value)
    Gauge("etcd_server_version", "Which version is running.", ["server_version"], registry=registry).labels(VERSION).set(1)
    respond(200, generate_latest(registry), METRICS_TYPE)


PAGES: dict[str, Callable[[Context, str, Respond], None]] = {
    "/version": version,
    "/health": health,
    **{path: partial(probe, checks) for path, checks in PROBES.items()},
    **{f"{path}/{name}": partial(run_checks, [name]) for path, checks in PROBES.items() for name in checks},
    "/metrics": metrics,
}
