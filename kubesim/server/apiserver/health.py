"""/healthz, /livez and /readyz with upstream's named checks, each also served at its own path.

The list of checks is upstream's (pkg/controlplane, apiserver/pkg/server/healthz). Only ``etcd``, ``shutdown`` and ``ping`` are meaningful.
The others cover work that is finished before this server listens, or that it does not have.
"""

from kubesim.server.apiserver.answers import Answer, text

_BEGIN = (
    "start-apiserver-admission-initializer", "generic-apiserver-start-informers", "priority-and-fairness-config-consumer",
    "priority-and-fairness-filter", "storage-object-count-tracker-hook", "start-apiextensions-informers",
    "start-apiextensions-controllers", "crd-informer-synced", "start-system-namespaces-controller",
    "peer-endpoint-reconciler-controller", "start-cluster-authentication-info-controller",
    "start-kube-apiserver-identity-lease-controller", "start-kube-apiserver-identity-lease-garbage-collector", "storage-readiness",
    "start-legacy-token-tracking-controller", "start-service-ip-repair-controllers", "rbac/bootstrap-roles",
    "scheduling/bootstrap-system-priority-classes", "priority-and-fairness-config-producer", "bootstrap-controller",
    "start-kubernetes-service-cidr-controller", "aggregator-reload-proxy-client-cert", "start-kube-aggregator-informers",
    "apiservice-status-local-available-controller", "apiservice-status-remote-available-controller",
    "apiservice-registration-controller", "apiservice-wait-for-first-sync", "apiservice-discovery-controller",
    "kube-apiserver-autoregistration",
)  # fmt: skip
_HOOKS = tuple(f"poststarthook/{name}" for name in _BEGIN)
_END = ("autoregister-completion", "poststarthook/apiservice-openapi-controller", "poststarthook/apiservice-openapiv3-controller")
CHECKS = {
    "healthz": ("ping", "log", "etcd", *_HOOKS, *_END),
    "livez": ("ping", "log", "etcd", *_HOOKS, *_END),
    "readyz": ("ping", "log", "informer-sync", *_HOOKS, *_END, "shutdown"),
}
LISTED = {  # further health paths that / lists
    "healthz": (*CHECKS["healthz"], "loopback-serving-certificate"),
    "livez": (*CHECKS["livez"], "loopback-serving-certificate"),
    "readyz": CHECKS["readyz"],
}
UNLISTED = {"readyz": ("etcd", "etcd-readiness")}  # the recorded v1.36 server does not list them, but clients ask for them


def answer(path: str, query: dict[str, str], failing: dict[str, str]) -> Answer | None:
    """The response for a health path, or None for any other path. ``failing`` holds the reason of each failing check."""
    prefix, _, check = path.strip("/").partition("/")
    checks = CHECKS.get(prefix)
    if checks is None:
        return None
    unlisted = UNLISTED.get(prefix, ())
    if check:
        if check not in (*LISTED[prefix], *unlisted):
            return None
        return text(f"internal server error: {failing[check]}\n", 500) if check in failing else text("ok")
    checks = (*checks, *(name for name in unlisted if name in failing))
    excluded = query.get("exclude", "").split(",")
    failed = [name for name in checks if name in failing and name not in excluded]
    if not failed and "verbose" not in query:
        return text("ok")
    lines = []
    for name in checks:
        if name in excluded:
            lines.append(f"[+]{name} excluded: ok")
        elif name in failed:
            lines.append(f"[-]{name} failed: reason withheld")
        else:
            lines.append(f"[+]{name} ok")
    if failed:
        return text("\n".join([*lines, f"{prefix} check failed", ""]), 500)
    return text("\n".join([*lines, f"{prefix} check passed", ""]))
