"""Operators, commands and HTTP clients on several control planes, where each has its own connection through the load balancer."""

import subprocess
import sys
import time

import pytest

from kubesim import Cluster
from kubesim.apiserver.requests import Request
from kubesim.server.apiserver.auth import certificates
from kubesim.server.embedded import Embedded
from kubesim.testing import builders
from tests.server import test_conversion

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")]

kopf = pytest.importorskip("kopf")
kubernetes = pytest.importorskip("kubernetes")
urllib3 = pytest.importorskip("urllib3")
ApiException = kubernetes.client.ApiException
TOPOLOGIES = {"stacked": {"control_planes": 3}, "external": {"control_planes": 2, "etcd_members": 3}}
CONTROL_PLANE = ["lb-1", "lb-2", "master-1", "master-2", "master-3"]
RBAC = "rbac.authorization.k8s.io"
# Creates the ConfigMap that its first argument names, and then sleeps for as many seconds as the second says.
CREATOR = """
import json, os, ssl, sys, time, urllib.request
config = json.load(open(os.environ["KUBECONFIG"]))
headers = {"Authorization": "Bearer " + config["users"][0]["user"]["token"], "Content-Type": "application/json"}
def send(path, body=None):
    request = urllib.request.Request(config["clusters"][0]["cluster"]["server"] + path, body, headers)
    urllib.request.urlopen(request, context=ssl._create_unverified_context())
send("/version")
send("/api/v1/namespaces/default/configmaps", json.dumps({"metadata": {"name": sys.argv[1]}}).encode())
time.sleep(float(sys.argv[2]))
"""
# Serves a webhook that refuses every object, on the port that its argument names.
REFUSER = """
import http.server, json, os, ssl, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        response = {"uid": review.pop("request")["uid"], "allowed": False, "status": {"message": "no secrets"}}
        body = json.dumps(review | {"response": response}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(os.environ["KUBESIM_CERT_DIR"] + "/tls.crt")
server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
sys.argv[1:] = [f"port-{server.server_port}", "0"]
exec(os.environ["CREATOR"])
server.serve_forever()
"""


@pytest.fixture
def cluster():
    with Cluster(nodes=1, control_planes=3, seed=1) as cluster:
        yield cluster.run_until_converged()


def core():
    return kubernetes.client.CoreV1Api()


def secret(name):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}}


def names(cluster):
    """Read the store itself, which also works without a quorum."""
    return sorted({each["metadata"]["name"] for each in cluster.objects("configmaps")} - {"kube-root-ca.crt"})


def create(name, **options):
    core().create_namespaced_config_map("default", {"metadata": {"name": name}}, **options)


def status_of(request):
    """Return 200 after a success, the status of an error response, or 0 after a broken connection."""
    try:
        request()
    except ApiException as error:
        return error.status
    except urllib3.exceptions.HTTPError:
        return 0
    return 200


def mirror():
    """A kopf operator that makes a ConfigMap for each Secret."""

    @kopf.on.create("secrets")
    def copy(name, **_):
        if status_of(lambda: create(name)) not in (200, 409):
            raise kopf.TemporaryError(delay=5)


def follow(seen, breaks):
    """Record the names of the ConfigMaps in a watch, which resumes where it broke."""
    watch = kubernetes.watch.Watch()
    version = ""
    while True:
        try:
            for event in watch.stream(core().list_namespaced_config_map, "default", resource_version=version):
                seen.append(event["object"].metadata.name)
                version = watch.resource_version
        except (ApiException, urllib3.exceptions.HTTPError) as error:
            breaks.append(getattr(error, "status", 0))
            version = "" if breaks[-1] == 410 else version
            time.sleep(1)


def host_of(cluster, program):
    """Return the host of the apiserver that a program is connected to."""
    [link] = [each for each in cluster.parts.links if each.host == f"{program.name}/http" and not each.is_closed]
    process, _ = cluster.parts.server_end(link)
    return process.host.partition("/")[0]


def write_at(cluster, host, name):
    """Create a ConfigMap at a host's apiserver, which the test's client may not reach."""
    request = Request("create", "configmaps", "default", name, builders.config_map(name))
    cluster.parts.apiservers[host].server.submit(request, lambda outcome: None)


def run_operator_through_faults(topology):
    with Cluster(nodes=1, seed=3, **TOPOLOGIES[topology]) as cluster:
        operator = cluster.add_operator(mirror)
        cluster.apply(secret("a"))
        assert names(cluster.run_for("1s")) == ["a"]
        cluster.apply(secret("b"))
        cluster.inject("lose-quorum", duration="40s")
        assert names(cluster.run_for("39s")) == ["a"]
        assert names(cluster.run_until_converged()) == ["a", "b"]
        cluster.inject("fail-host", host=host_of(cluster, operator))
        cluster.inject("fail-host", host="lb-1")
        cluster.run_for("1ms").apply(secret("c"))
        assert names(cluster.run_until_converged()) == ["a", "b", "c"]
        return cluster.digest


@pytest.mark.parametrize("topology", TOPOLOGIES)
def test_an_operator_outlasts_a_lost_quorum_and_a_failover_and_its_run_repeats(topology):
    assert run_operator_through_faults(topology) == run_operator_through_faults(topology)


def test_an_operator_may_start_during_a_long_outage(cluster):
    def operator():
        mirror()
        kopf.on.startup(id="version")(lambda **_: kubernetes.client.VersionApi().get_code())

    cluster.apply(secret("a"))
    cluster.inject("crash", component="kube-apiserver", duration="11m")
    cluster.run_for("1ms").add_operator(operator)
    assert names(cluster.run_until_converged()) == ["a"]


@pytest.mark.parametrize(
    "fault",
    [{"kind": "lose-quorum"}, {"kind": "partition-hosts", "groups": [CONTROL_PLANE]}, {"kind": "crash", "component": "kube-apiserver"}],
    ids=lambda fault: fault["kind"],
)
def test_every_kind_of_request_fails_during_an_outage_and_works_afterwards(cluster, fault):
    def statuses(name):
        requests = [
            lambda: create(name),
            lambda: core().read_namespace("default"),
            lambda: core().list_namespace(),
            lambda: core().read_namespaced_pod_log("web", "default"),
            lambda: next(kubernetes.watch.Watch().stream(core().list_namespace)),
            lambda: kubernetes.client.VersionApi().get_code(),
        ]
        return {status_of(each) for each in requests}

    def program():
        before = statuses("before")
        time.sleep(10)
        during = statuses("during")
        time.sleep(900)
        return before, during, statuses("after")

    cluster.apply(builders.pod("web"))
    cluster.run_until_converged().inject(**fault, at="5s", duration="10m")
    before, during, after = cluster.spawn(program).join("1h")
    assert before == after == {200}
    # Without a quorum, the write gets 500, the reads time out, and only the version needs no etcd.
    assert during == ({500, 504, 200} if fault["kind"] == "lose-quorum" else {0})
    assert names(cluster) == ["after", "before"]


def test_a_write_that_times_out_is_still_committed(cluster):
    for number in (1, 2, 3):
        cluster.inject("slow-etcd-disk", host=f"master-{number}", latency="700ms", duration="4s")
    assert cluster.spawn(status_of, lambda: create("a", _request_timeout=0.5)).join("1m") == 0
    assert names(cluster) == []
    assert names(cluster.run_for("10s")) == ["a"]


@pytest.mark.parametrize(("duration", "last_break"), [("1s", 0), ("1m", 0), ("20m", 410)])
def test_a_watch_sees_nothing_behind_a_partition_and_then_misses_nothing(cluster, duration, last_break):
    seen, breaks = [], []
    cluster.spawn(follow, seen, breaks)
    cluster.run_for("1s").inject("partition-hosts", groups=[CONTROL_PLANE])
    write_at(cluster.run_for("1ms"), "master-1", "hidden")
    assert names(cluster.run_for(duration)) == ["hidden"]
    assert "hidden" not in seen
    cluster.faults.end_all()
    cluster.run_until_converged()
    assert seen.count("hidden") == 1
    assert breaks[-1] == last_break


def test_a_watch_sees_only_what_its_own_apiserver_has(cluster):
    seen = {name: [] for name in "ab"}
    hosts = {}
    for name, names_seen in seen.items():
        follower = cluster.spawn(follow, names_seen, [], name=name)
        hosts[name] = host_of(cluster.run_for("1s"), follower)
    leader = cluster.parts.etcd_cluster.leader.name.partition("/")[0]
    lagging, current = ("a", "b") if hosts["a"] != leader else ("b", "a")
    cluster.inject("partition-members", groups=[[hosts[lagging]]])
    write_at(cluster.run_for("1ms"), leader, "new")
    cluster.run_for("1s")
    assert "new" in seen[current]
    assert "new" not in seen[lagging]
    cluster.run_for("20s")  # the load balancer moves it to another apiserver
    assert "new" in seen[lagging]


def test_a_watch_of_the_leaders_lease_sees_each_renewal_of_an_idle_cluster(cluster):
    def renewals():
        leases = kubernetes.client.CoordinationV1Api().list_namespaced_lease
        stream = kubernetes.watch.Watch().stream(leases, "kube-system", field_selector="metadata.name=kube-scheduler", timeout_seconds=60)
        return sum(event["type"] == "MODIFIED" for event in stream)

    assert cluster.spawn(renewals).join("2m") == 30


def test_the_leaders_lease_of_an_idle_cluster_can_be_read_and_written_back(cluster):
    def write_back():
        leases = kubernetes.client.CoordinationV1Api()
        lease = leases.read_namespaced_lease("kube-scheduler", "kube-system")
        lease.metadata.labels = {"seen": "yes"}
        return leases.replace_namespaced_lease("kube-scheduler", "kube-system", lease).metadata.labels

    cluster.run_for("10m")
    assert cluster.spawn(write_back).join("1m") == {"seen": "yes"}


def test_the_leaders_lease_can_be_written_back_after_its_first_skipped_renewal(cluster):
    def write_back():
        leases = kubernetes.client.CoordinationV1Api()
        for _ in range(50):  # these requests keep the control plane awake, so the last one reads the stored time
            time.sleep(0.1)
            lease = leases.read_namespaced_lease("kube-scheduler", "kube-system")
        time.sleep(60)
        return lease.spec.renew_time, leases.replace_namespaced_lease("kube-scheduler", "kube-system", lease).spec.renew_time

    cluster.run_for("10m")
    read, written = cluster.spawn(write_back).join("2m")
    assert read.microsecond == 0  # the Python client then sends no fraction
    assert written >= read


def test_statuses_and_resources_that_the_front_server_makes_are_those_of_one_control_plane():
    def program():
        from kubernetes.stream import stream

        create("page")
        _, patched, _ = core().patch_namespaced_config_map_with_http_info("page", "default", {"data": {"a": "b"}})
        token = core().create_namespaced_service_account_token("default", "default", {"spec": {"audiences": ["a"]}})
        return (
            patched,
            bool(token.status.token),
            stream(core().connect_get_namespaced_pod_exec, "web", "default", command=["echo", "hi"], stdout=True),
            kubernetes.client.RbacAuthorizationV1Api().read_cluster_role("view").metadata.name,
            status_of(lambda: core().read_namespaced_secret("none", "default")),
        )

    for options in ({}, TOPOLOGIES["external"]):
        with Cluster(nodes=1, **options) as cluster:
            cluster.apply(builders.pod("web"))
            assert cluster.run_until_converged().spawn(program).join("1m") == (200, True, "hi\n", "view", 404)


@pytest.mark.parametrize(
    ("kind", "status", "value"),
    [
        ("conflict", 409, "1"),
        ("concurrent-write", 409, "1"),
        ("internal-error", 500, "1"),
        ("lost-request", 0, "1"),
        ("lost-answer", 0, "2"),
        ("slow", 200, "2"),
        ("crash-before", None, "1"),
        ("crash-after", None, "2"),
    ],
)
def test_an_api_fault_has_its_effect(cluster, kind, status, value):
    statuses = []

    def update():
        page = core().read_namespaced_config_map("page", "default")
        page.data = {"value": "2"}
        without_retries = kubernetes.client.Configuration.get_default_copy()
        without_retries.retries = False
        api = kubernetes.client.CoreV1Api(kubernetes.client.ApiClient(without_retries))
        statuses.append(status_of(lambda: api.replace_namespaced_config_map("page", "default", page)))

    cluster.apply(builders.config_map("page", value="1"))
    cluster.inject(kind, verb="update", times=1, delay="1h" if status is None else "1s")
    cluster.spawn(update)
    page = cluster.run_for("1m").get("ConfigMap", "page")
    assert statuses == ([] if status is None else [status])
    assert page["data"] == {"value": value}
    assert not page["metadata"].get("labels")


def test_a_stale_read_goes_back_to_before_the_program_and_its_apiserver_have_started(cluster):
    def values():
        [listed] = core().list_namespaced_config_map("default", field_selector="metadata.name=page").items
        return listed.data, core().read_namespaced_config_map("page", "default").data

    cluster.apply(builders.config_map("page", value="1"))
    cluster.inject("stale-read")
    cluster.run_for("1s").apply(builders.config_map("page", value="2"))
    cluster.inject("crash", component="kube-apiserver", duration="1s")
    assert cluster.run_for("30s").spawn(values).join("1m") == ({"value": "1"}, {"value": "1"})


def test_a_role_limits_the_operator_until_it_is_changed(cluster):
    rule = {"apiGroups": ["", "apiextensions.k8s.io"], "resources": ["secrets", "namespaces", "events", "customresourcedefinitions"]}
    role = {"apiVersion": f"{RBAC}/v1", "kind": "ClusterRole", "metadata": {"name": "mirror"}, "rules": [rule | {"verbs": ["*"]}]}
    operator = cluster.add_operator(mirror, role=role)
    cluster.apply(secret("a"))
    assert names(cluster.run_for("20s")) == []
    assert "may not create configmaps" in operator.caveats()["forbidden/create-configmaps"]
    rule["resources"].append("configmaps")
    cluster.apply(role)
    assert names(cluster.run_for("20s")) == ["a"]


@pytest.fixture
def labeller(tmp_path):
    """A kopf operator whose webhook labels each Secret and ConfigMap with something that it reads from the API."""
    authority = certificates.make_authority(is_always_valid=True)
    server = certificates.make_server(authority, ["127.0.0.1"], is_always_valid=True)
    pem = tmp_path / "server.pem"
    pem.write_bytes(server.certificate + server.key)

    def operator():
        mirror()

        @kopf.on.startup()
        def configure(settings, **_):
            settings.admission.server = kopf.WebhookServer(addr="127.0.0.1", cadata=authority.certificate, certfile=pem, pkeyfile=pem)
            settings.admission.managed = "labels.example.com"

        @kopf.on.mutate("secrets", id="secrets")
        @kopf.on.mutate("configmaps", id="configmaps")
        def label(patch, **_):
            patch.metadata.labels["phase"] = core().read_namespace("default").status.phase

    return operator


def test_each_apiserver_calls_an_operators_webhook_unless_it_is_cut_off(cluster, labeller):
    cluster.add_operator(labeller)
    cluster.inject("crash", component="kube-apiserver", duration="1s")
    cluster.run_until_converged().apply(secret("a"))
    cluster.run_until_converged()
    assert [cluster.get(kind, "a")["metadata"]["labels"] for kind in ("Secret", "ConfigMap")] == [{"phase": "Active"}] * 2
    cluster.inject("partition-hosts", groups=[CONTROL_PLANE])
    calls_before = cluster.supervisor.controllers["operator"].disruption_count
    write_at(cluster.run_for("1ms"), "master-1", "b")
    assert names(cluster.run_for("20s")) == ["a"]
    assert cluster.supervisor.controllers["operator"].disruption_count == calls_before, "the handler has tried to read"


def test_a_command_serves_its_webhook(cluster):
    cluster.add_operator([sys.executable, "-c", REFUSER], env={"CREATOR": CREATOR}, patience="1s")
    cluster.run_until(lambda _: bool(names(cluster)), catch_up=False)
    port = names(cluster)[0].removeprefix("port-")
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}
    webhook = {"name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "rules": [rule]}
    webhook["clientConfig"] = {"url": f"https://127.0.0.1:{port}/"}
    kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
    cluster.apply({**kind, "metadata": {"name": "refuser"}, "webhooks": [webhook]})
    with pytest.raises(ValueError, match="no secrets"):
        cluster.run_until_converged().apply(secret("a"))


def test_a_command_that_exits_during_an_outage_is_restarted(cluster):
    cluster.inject("lose-quorum", duration="25s")
    command = cluster.run_for("10s").add_operator([sys.executable, "-c", CREATOR, "a", "600"], patience="2s")
    assert names(cluster.run_until_converged()) == ["a"]
    assert command.start_count > 1


def create_with_kr8s():
    from kr8s.objects import ConfigMap

    ConfigMap({"metadata": {"name": "a", "namespace": "default"}}).create()


def create_in_subprocess():
    subprocess.run([sys.executable, "-c", CREATOR, "a", "0.3"], check=True)


@pytest.mark.filterwarnings("ignore:Kubernetes version")
@pytest.mark.parametrize("create", [create_with_kr8s, create_in_subprocess])
def test_the_clock_moves_only_for_the_requests_of_a_client_on_the_real_clock(cluster, create):
    def timed():
        start = time.monotonic()
        create()
        return time.monotonic() - start

    assert cluster.spawn(timed).join("1m") < 0.2
    assert names(cluster) == ["a"]


def test_a_name_can_be_spawned_again(cluster):
    for name in "ab":
        cluster.spawn(lambda name: (create(name), cluster.list("Secret")), name, name="client").join("1m")
    assert names(cluster.run_until_converged()) == ["a", "b"]


def test_the_fixture_runs_an_operator_with_its_webhook(labeller, caplog):
    with Embedded(nodes=1, control_planes=3) as served, served.kopf(labeller):
        served.cluster.advance("5s")
        served.client.post("/api/v1/namespaces/default/secrets", secret("a"))
        served.cluster.advance("5s")
        assert served.cluster.get("ConfigMap", "a")["metadata"]["labels"] == {"phase": "Active"}
    assert not [each for each in caplog.records if each.name == "asyncio"]


def test_a_watch_and_a_get_are_converted_by_a_webhook(cluster):
    def read():
        api = kubernetes.client.CustomObjectsApi()
        events = kubernetes.watch.Watch().stream(api.list_namespaced_custom_object, "zoo.example", "v2", "default", "lions")
        specs = [next(events)["object"]["spec"] for _ in range(2)]
        return [*specs, api.get_namespaced_custom_object("zoo.example", "v2", "default", "lions", "a")["spec"]]

    lion = {"apiVersion": "zoo.example/v1", "kind": "Lion", "metadata": {"name": "a"}, "spec": {"first": "Leo", "last": "Major"}}
    cluster.webhooks.register(test_conversion.URL, test_conversion.convert)
    cluster.apply({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", **test_conversion.definition()}, lion)
    reader = cluster.spawn(read)
    cluster.run_for("1s").patch("Lion", "a", {"spec": {"last": "Minor"}}, patch_type="merge")
    assert [each["full"] for each in reader.join("1m")] == ["Leo Major", "Leo Minor", "Leo Minor"]
