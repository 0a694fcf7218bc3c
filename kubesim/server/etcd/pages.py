"""An etcd member's HTTP endpoints for health, readiness, version and metrics.

Each handler gets the member's API state (``context``), the URL's query string, and a callback that sends the response.

Upstream: etcd ``server/etcdserver/api/etcdhttp``.
"""

from collections.abc import Callable
from urllib.parse import parse_qs

import orjson
from prometheus_client import CollectorRegistry, Counter, Gauge, generate_latest

from kubesim.etcd.api.calls import start
from kubesim.etcd.api.context import CLUSTER_VERSION, VERSION, Context
from kubesim.etcd.raft import NONE

Respond = Callable[[int, bytes, str], object]  # called with the status, the body and the content type
JSON, TEXT = "application/json", "text/plain; charset=utf-8"
METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"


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
    if context.member.node.raft.learner:
        report("")  # a learner serves only requests that need no quorum
        return
    # Try a linearizable read. ``start`` runs the coroutine and calls back with (result, error). "QGET" is etcd's word for a quorum read.
    start(context.read_barrier(), lambda _, error: report(f"QGET ERROR:{error}" if error is not None else ""))


def livez(context: Context, query: str, respond: Respond) -> None:
    """Report that the process is alive."""
    _respond_with_checks(query, respond, [("serializable_read", "")])


def readyz(context: Context, query: str, respond: Respond) -> None:
    """Report whether the member is ready for requests."""
    corrupt = any(kind == "CORRUPT" for kind, _ in context.state.alarms.list_active())
    checks = [("data_corruption", "alarm activated: CORRUPT" if corrupt else ""), ("serializable_read", "")]

    def report(error: Exception | None) -> None:
        _respond_with_checks(query, respond, [*checks, ("linearizable_read", str(error) if error is not None else "")])

    if context.member.node.raft.learner or corrupt:
        _respond_with_checks(query, respond, checks)
    else:
        start(context.read_barrier(), lambda _, error: report(error))


def _respond_with_checks(query: str, respond: Respond, checks: list[tuple[str, str]]) -> None:
    """Respond with the results of ``checks``, each a pair of its name and the reason for its failure ("" if it passed)."""
    failed = any(reason for _, reason in checks)
    if not failed and "verbose" not in parse_qs(query, keep_blank_values=True):
        respond(200, b"ok\n", TEXT)
        return
    lines = [f"[-]{name} failed: {reason}" if reason else f"[+]{name} ok" for name, reason in checks]
    respond(503 if failed else 200, ("\n".join(lines) + ("\nnot ok\n" if failed else "\nok\n")).encode(), TEXT)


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
    "/livez": livez,
    "/readyz": readyz,
    "/metrics": metrics,
}
