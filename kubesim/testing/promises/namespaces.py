"""The promises about namespaces: their deletion, their quotas, and the objects that controllers fill in."""

from kubesim.api import meta, quantity, selectors
from kubesim.testing import rules
from kubesim.testing.promises.contract import Problems, Promises, wrong_fields
from kubesim.testing.promises.state import (
    RESOURCES,
    State,
    Write,
)
from kubesim.testing.promises.terms import (
    describe,
    field,
    has,
)
from kubesim.testing.watchdog import is_terminal, requests
from kubesim.types import Object

deletion = Promises("namespace-controller", "namespaces")
ROLES = "clusterroles.rbac.authorization.k8s.io"
POLICIES = "validatingadmissionpolicies.admissionregistration.k8s.io"


def _contents(state: State, namespace: Object) -> list[Object]:
    inside = {"metadata": {"namespace": meta.name_of(namespace)}}
    return [each for resource in RESOURCES.values() for each in state.all(resource, inside)]


@deletion.at_write(rules.NAMESPACES, "update")
def _finalizes_only_when_empty(state: State, write: Write) -> Problems:
    if "kubernetes" not in field(write.new, "spec", "finalizers", default=()):
        for each in _contents(state, write.old):
            yield f"still has {describe(each)}"


@deletion.at_rest(rules.NAMESPACES)
def _finishes_a_deletion(state: State, namespace: Object) -> Problems:
    is_waiting = meta.is_terminating(namespace) and "kubernetes" in field(namespace, "spec", "finalizers", default=())
    if is_waiting and not has(namespace, "NamespaceFinalizersRemaining") and not any(map(meta.is_terminating, _contents(state, namespace))):
        yield "is terminating, and waits for nothing"


@Promises("serviceaccount-controller", "namespaces").at_rest(rules.DEFAULTS)
def _has_a_service_account(state: State, namespace: Object) -> Problems:
    if not meta.is_terminating(namespace) and state.get("serviceaccounts", f"{meta.name_of(namespace)}/default") is None:
        yield "lacks the ServiceAccount default"


@Promises("root-ca-certificate-publisher-controller", "namespaces").at_rest(rules.DEFAULTS)
def _has_the_root_certificate(state: State, namespace: Object) -> Problems:
    published = state.get("configmaps", f"{meta.name_of(namespace)}/kube-root-ca.crt")
    if not meta.is_terminating(namespace) and field(published, "data", "ca.crt") is None:
        yield "lacks the certificate in kube-root-ca.crt"


@Promises("serviceaccount-token-controller", "secrets").at_rest(rules.DEFAULTS)
def _fills_in_tokens(state: State, secret: Object) -> Problems:
    if secret.get("type") == "kubernetes.io/service-account-token" and not meta.is_terminating(secret):
        if state.get("serviceaccounts", meta.annotations_of(secret)["kubernetes.io/service-account.name"], secret) is None:
            yield "has outlived its ServiceAccount"
        elif not field(secret, "data", "token"):
            yield "has no token"


@Promises("clusterrole-aggregation-controller", ROLES).at_rest(rules.DEFAULTS)
def _aggregates_rules(state: State, role: Object) -> Problems:
    matchers = [selectors.from_object(each).matches for each in field(role, "aggregationRule", "clusterRoleSelectors", default=())]
    if matchers:
        parts = [each for each in state.all(ROLES) if each is not role and any(matches(meta.labels_of(each)) for matches in matchers)]
        expected, actual = [rule for each in parts for rule in each.get("rules") or ()], role.get("rules") or []
        if any(rule not in expected or rule not in actual for rule in (*expected, *actual)):
            yield "has other rules than the roles that it selects"


@Promises("validatingadmissionpolicy-status-controller", POLICIES).at_rest(rules.DEFAULTS)
def _checks_types(state: State, policy: Object) -> Problems:
    return wrong_fields(policy.get("status") or {}, {"observedGeneration": meta.generation_of(policy)})


def _usage(state: State, quota: Object, name: str) -> int | None:
    """Return the usage of one entry of a quota in billionths, or None if it is not checked."""
    resource, amount = name.removeprefix("count/"), name.removeprefix("requests.")
    if name == "pods" or amount in ("cpu", "memory"):
        pods = [pod for pod in state.all("pods", quota) if not is_terminal(pod)]
        if any(meta.is_terminating(pod) or meta.generation_of(pod) > 1 or "resources" in pod["spec"] for pod in pods):
            return None  # their charge depends on the time, or on a resize
        return len(pods) * quantity.NANO if name == "pods" else sum(requests(pod).get(amount, 0) for pod in pods)
    return len(state.all(resource, quota)) * quantity.NANO if resource in RESOURCES.values() else None


def _usage_problems(state: State, quota: Object, may_lag: bool) -> Problems:
    if quota["spec"].get("scopes") or quota["spec"].get("scopeSelector"):
        return
    for name in quota["spec"].get("hard") or ():
        expected, text = _usage(state, quota, name), field(quota, "status", "used", name)
        actual = -1 if text is None else quantity.parse(text).nanos
        if expected is not None and actual != expected and not (may_lag and actual >= 0):
            yield f"has used {text} of {name}; expected {expected / quantity.NANO:g}"


quotas = Promises("resourcequota-controller", "resourcequotas")


@quotas.at_write(rules.QUOTAS, "status")
def _recalculates_usage(state: State, write: Write) -> Problems:
    return _usage_problems(state, write.new, may_lag=False)


@quotas.at_rest(rules.QUOTAS)
def _reports_limits_and_usage(state: State, quota: Object) -> Problems:
    """Admission also charges the requests that fail later. Those charges stay for up to five minutes."""
    yield from wrong_fields(quota.get("status") or {}, {"hard": quota["spec"].get("hard")})
    yield from _usage_problems(state, quota, may_lag=True)
