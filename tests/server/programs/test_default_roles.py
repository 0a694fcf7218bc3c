"""An operator finds Kubernetes' default roles."""

import pytest

kopf = pytest.importorskip("kopf")
client = pytest.importorskip("kubernetes.client")
from kubesim import Cluster  # noqa: E402
from tests.testing.controllers import kit  # noqa: E402

pytestmark = pytest.mark.slow
RBAC = "rbac.authorization.k8s.io"


def binding(kind, role, account="keeper"):
    reference = {"apiGroup": RBAC, "kind": "ClusterRole", "name": role}
    subject = {"kind": "ServiceAccount", "name": account, "namespace": "default"}
    return kit.make(kind, account, version=f"{RBAC}/v1", roleRef=reference, subjects=[subject])


def result_of(request, role):
    """Return what ``request`` returns in an operator that is bound to ``role``, or the status of its error."""
    results = []

    def startup(**_):
        with client.ApiClient() as connection:
            try:
                results.append(request(connection))
            except client.ApiException as error:
                results.append(error.status)

    rules = [{"apiGroups": ["example.com"], "resources": ["sites"], "verbs": ["list"]}]
    viewer = kit.make("ClusterRole", "site-viewer", version=f"{RBAC}/v1", labels={f"{RBAC}/aggregate-to-view": "true"}, rules=rules)
    with Cluster(nodes=1) as cluster:
        cluster.apply(kit.definition(), viewer, binding("ClusterRoleBinding", role))
        cluster.add_operator(lambda: kopf.on.startup()(startup), service_account="default/keeper")
    return results[0]


def create_secret(connection):
    return client.CoreV1Api(connection).create_namespaced_secret("default", kit.make("Secret", "key")).kind


def list_sites(connection):
    return client.CustomObjectsApi(connection).list_cluster_custom_object("example.com", "v1", "sites")["kind"]


def grant_view(connection):
    return client.RbacAuthorizationV1Api(connection).create_namespaced_role_binding("default", binding("RoleBinding", "view", "guest")).kind


def read_verbs_of_view(connection):
    rules = client.RbacAuthorizationV1Api(connection).read_cluster_role("view").rules
    return {verb for rule in rules for verb in rule.verbs}


@pytest.mark.parametrize(
    ("role", "send", "expected"),
    [
        ("cluster-admin", create_secret, "Secret"),
        ("edit", create_secret, "Secret"),
        ("view", create_secret, 403),
        ("unknown", create_secret, 403),
        ("admin", list_sites, "SiteList"),
        ("admin", grant_view, "RoleBinding"),
        ("cluster-admin", read_verbs_of_view, {"get", "list", "watch"}),
    ],
)
def test_a_default_role_allows_what_it_does_in_a_real_cluster(role, send, expected):
    assert result_of(send, role) == expected
