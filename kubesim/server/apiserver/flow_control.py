"""The default objects of API Priority and Fairness: the mandatory and suggested PriorityLevelConfigurations and FlowSchemas.

``kubesim serve`` creates them at startup so that clients can read them. They do not throttle requests.

Upstream: apiserver/pkg/apis/flowcontrol/bootstrap/default.go, and util/flowcontrol/apf_controller.go for their status.
"""

from collections.abc import Iterator
from typing import NamedTuple

from kubesim.apiserver.reflector import Loopback, Reflector
from kubesim.apiserver.requests import Request
from kubesim.types import Object

GROUP = "flowcontrol.apiserver.k8s.io"
LEVELS, SCHEMAS = f"prioritylevelconfigurations.{GROUP}", f"flowschemas.{GROUP}"
# Request options that name the field managers which upstream uses.
CREATE_OPTIONS = {"defaultManager": "api-priority-and-fairness-config-producer-v1"}
STATUS_OPTIONS = {"defaultManager": "api-priority-and-fairness-config-consumer-v1"}
_ANNOTATIONS = {"apf.kubernetes.io/autoupdate-spec": "true"}
_BY_USER, _BY_NAMESPACE = {"type": "ByUser"}, {"type": "ByNamespace"}


class LevelLimits(NamedTuple):
    """The settings of a priority level of type Limited. A level with 0 queues rejects excess requests."""

    shares: int
    lendable_percent: int
    queues: int
    hand_size: int
    queue_length: int


LIMITED_LEVELS = {
    "catch-all": LevelLimits(shares=5, lendable_percent=0, queues=0, hand_size=0, queue_length=0),
    "global-default": LevelLimits(shares=20, lendable_percent=50, queues=128, hand_size=6, queue_length=50),
    "leader-election": LevelLimits(shares=10, lendable_percent=0, queues=16, hand_size=4, queue_length=50),
    "node-high": LevelLimits(shares=40, lendable_percent=25, queues=64, hand_size=6, queue_length=50),
    "system": LevelLimits(shares=30, lendable_percent=33, queues=64, hand_size=6, queue_length=50),
    "workload-high": LevelLimits(shares=40, lendable_percent=50, queues=128, hand_size=6, queue_length=50),
    "workload-low": LevelLimits(shares=100, lendable_percent=90, queues=128, hand_size=6, queue_length=50),
}


def _group(name: str) -> Object:
    return {"kind": "Group", "group": {"name": name}}


def _user(name: str) -> Object:
    return {"kind": "User", "user": {"name": name}}


def _account(name: str) -> Object:
    return {"kind": "ServiceAccount", "serviceAccount": {"namespace": "kube-system", "name": name}}


def _rule(verbs: str, groups: str, resources: str, namespaces: str = "*", cluster: bool = False) -> Object:
    """Build a resource rule from space-separated lists. In ``groups``, ``''`` is the core group. ``cluster`` sets ``clusterScope``."""
    rule: Object = {"verbs": verbs.split(), "apiGroups": [group.strip("'") for group in groups.split()], "resources": resources.split()}
    rule |= {"clusterScope": True} if cluster else {}
    return {**rule, "namespaces": namespaces.split()} if namespaces else rule


_ALL_REQUESTS = {"resourceRules": [_rule("*", "*", "*", cluster=True)], "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}]}
_LEASE_ACCESS = ("get create update", "coordination.k8s.io", "leases")
_ENDPOINTS_ACCESS = ("get create update", "''", "endpoints")
_CONTROLLER_MANAGER = _user("system:kube-controller-manager")
_SCHEDULER = _user("system:kube-scheduler")
_EVERYONE = [_group("system:unauthenticated"), _group("system:authenticated")]
_SYSTEM_ACCOUNTS = _account("*")
# (name, priority level, matching precedence, distinguisher method, subjects, rules)
FlowSchemaRow = tuple[str, str, int, Object | None, list[Object], Object]
FLOW_SCHEMAS: tuple[FlowSchemaRow, ...] = (
    ("exempt", "exempt", 1, None, [_group("system:masters")], _ALL_REQUESTS),
    (
        "probes", "exempt", 2, None, _EVERYONE,
        {"nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}]},
    ),
    (
        "system-leader-election", "leader-election", 100, _BY_USER, [_CONTROLLER_MANAGER, _SCHEDULER, _SYSTEM_ACCOUNTS],
        {"resourceRules": [_rule(*_LEASE_ACCESS)]},
    ),
    (
        "endpoint-controller", "workload-high", 150, _BY_USER, [_CONTROLLER_MANAGER, _account("endpoint-controller"),
        _account("endpointslicemirroring-controller")], {"resourceRules": [_rule(*_ENDPOINTS_ACCESS)]},
    ),
    ("workload-leader-election", "leader-election", 200, _BY_USER, [_SYSTEM_ACCOUNTS], {"resourceRules": [_rule(*_LEASE_ACCESS)]}),
    (
        "system-node-high", "node-high", 400, _BY_USER, [_group("system:nodes")],
        {
            "resourceRules": [
                _rule("*", "''", "nodes nodes/status", namespaces="", cluster=True),
                _rule("*", "coordination.k8s.io", "leases", "kube-node-lease"),
            ]
        },
    ),
    ("system-nodes", "system", 500, _BY_USER, [_group("system:nodes")], _ALL_REQUESTS),
    ("kube-controller-manager", "workload-high", 800, _BY_NAMESPACE, [_CONTROLLER_MANAGER], _ALL_REQUESTS),
    ("kube-scheduler", "workload-high", 800, _BY_NAMESPACE, [_SCHEDULER], _ALL_REQUESTS),
    ("kube-system-service-accounts", "workload-high", 900, _BY_NAMESPACE, [_SYSTEM_ACCOUNTS], _ALL_REQUESTS),
    ("service-accounts", "workload-low", 9000, _BY_USER, [_group("system:serviceaccounts")], _ALL_REQUESTS),
    ("global-default", "global-default", 9900, _BY_USER, _EVERYONE, _ALL_REQUESTS),
    ("catch-all", "catch-all", 10000, _BY_USER, _EVERYONE, _ALL_REQUESTS),
)  # fmt: skip


def flow_control_requests(user: str, now: str) -> Iterator[Request]:
    """Yield requests that create the priority levels and FlowSchemas, and then set each schema's Dangling condition to False."""
    for name in ("exempt", *LIMITED_LEVELS):
        level = _object("PriorityLevelConfiguration", name, _exempt_spec() if name == "exempt" else _limited_spec(*LIMITED_LEVELS[name]))
        yield Request("create", LEVELS, "", name, level, options=CREATE_OPTIONS, user=user)
    schemas = [(row[0], _flow_schema(row)) for row in FLOW_SCHEMAS]
    for name, schema in schemas:
        yield Request("create", SCHEMAS, "", name, schema, options=CREATE_OPTIONS, user=user)
    for name, schema in schemas:
        level = schema["spec"]["priorityLevelConfiguration"]["name"]
        yield _dangling_patch(name, level, exists=True, now=now, user=user)


def _dangling_patch(name: str, level: str, exists: bool, now: str, user: str) -> Request:
    """Return the patch that sets the Dangling condition of the FlowSchema ``name``. ``exists`` is whether its priority ``level`` exists."""
    status, reason, message_end = ("False", "Found", "and it exists") if exists else ("True", "NotFound", "but there is no such object")
    message = f'This FlowSchema references the PriorityLevelConfiguration object named "{level}" {message_end}'
    condition = {"type": "Dangling", "status": status, "lastTransitionTime": now, "reason": reason, "message": message}
    options = {**STATUS_OPTIONS, "patchType": "strategic"}
    return Request("patch", SCHEMAS, "", name, {"status": {"conditions": [condition]}}, "status", options, user)


class FlowSchemaStatus:
    """Maintains the Dangling condition of every FlowSchema, which is True if its priority level does not exist.

    ``server`` is the apiserver's in-process interface for its own controllers, and ``user`` is the name under which the patches are sent.
    """

    def __init__(self, server: Loopback, user: str) -> None:
        self._server, self._user = server, user
        self._levels = Reflector(server, LEVELS, on_update=self._update_all, on_delete=self._update_all)
        self._schemas = Reflector(server, SCHEMAS, on_update=self._update, on_delete=lambda schema: None)
        self._levels.start()
        self._schemas.start()

    def _update_all(self, level: Object) -> None:
        for schema in self._schemas.objects.values():
            self._update(schema)

    def _update(self, schema: Object) -> None:
        level = schema["spec"]["priorityLevelConfiguration"]["name"]
        now = self._server.storage.now_text()
        request = _dangling_patch(schema["metadata"]["name"], level, level in self._levels.objects, now, self._user)
        [wanted] = request.obj["status"]["conditions"]
        if all(each.get("message") != wanted["message"] for each in (schema.get("status") or {}).get("conditions") or ()):
            self._server.submit(request, lambda outcome: None)


def _object(kind: str, name: str, spec: Object) -> Object:
    return {"apiVersion": f"{GROUP}/v1", "kind": kind, "metadata": {"name": name, "annotations": _ANNOTATIONS}, "spec": spec}


def _exempt_spec() -> Object:
    return {"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}}


def _limited_spec(shares: int, lendable: int, queues: int, hand_size: int, queue_length: int) -> Object:
    response: Object = {"type": "Reject"}
    if queues:
        response = {"type": "Queue", "queuing": {"queues": queues, "handSize": hand_size, "queueLengthLimit": queue_length}}
    return {"type": "Limited", "limited": {"nominalConcurrencyShares": shares, "lendablePercent": lendable, "limitResponse": response}}


def _flow_schema(row: FlowSchemaRow) -> Object:
    name, level, precedence, method, subjects, rules = row
    spec: Object = {"priorityLevelConfiguration": {"name": level}, "matchingPrecedence": precedence}
    spec |= {"distinguisherMethod": method} if method else {}
    return _object("FlowSchema", name, {**spec, "rules": [{"subjects": subjects, **rules}]})
