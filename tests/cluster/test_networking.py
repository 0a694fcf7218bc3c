"""Connections in a whole cluster: through a Service, a node port, policies, cut links and dead nodes."""

from collections import Counter
from collections.abc import Iterator

import pytest

from kubesim import Cluster
from kubesim.api.errors import ApiError
from kubesim.testing import builders

pytestmark = pytest.mark.slow

PORTS = [{"port": 80, "targetPort": "http", "nodePort": 30080}]


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3, seed=1) as made:
        web = builders.deployment("web", 3)
        web["spec"]["template"]["spec"]["containers"][0]["ports"] = [{"containerPort": 8080, "name": "http"}]
        made.apply([web, builders.service("web", type="NodePort", ports=PORTS), builders.pod("client")])
        made.run_until_converged()
        yield made


def test_a_service_reaches_every_pod_and_nobody_else(cluster: Cluster) -> None:
    hits = Counter(cluster.connect("client", "http://web").pod for _ in range(60))
    assert {f"default/{pod['metadata']['name']}" for pod in cluster.list("Pod", selector="app=web")} == set(hits)


def test_hops_tell_the_way(cluster: Cluster) -> None:
    found = cluster.connect("client", "http://web.default.svc.cluster.local")
    ip = cluster.get("Service", "web")["spec"]["clusterIP"]
    assert f"dns: web.default.svc.cluster.local is {ip}" == found.hops[0]
    assert found
    assert f"{found.pod} answers on {found.ip}:8080" == found.hops[2]


@pytest.mark.parametrize(
    ("source", "url", "outcome", "why"),
    [
        ("client", "http://nobody", "no such host", "'nobody': no such host"),
        ("client", "http://web:81", "timed out", "is the address of Service default/web, which has no port 81"),
        (None, "http://web", "no such host", "do not resolve outside"),
        (None, "http://192.0.2.7", "timed out", "no Pod, Service or node has the address 192.0.2.7"),
        (None, "tcp://172.16.0.1:22", "refused", "nothing on node-1 listens on 172.16.0.1:22"),
        (None, "http://172.16.0.1:30080", "connected", "answers"),
        ("client", "http://172.16.0.3:30080", "connected", "answers"),
    ],
)
def test_outcomes(cluster: Cluster, source: str | None, url: str, outcome: str, why: str) -> None:
    found = cluster.connect(source, url)
    assert outcome == found.outcome
    assert why in found.hops[-1]


def test_a_port_that_nobody_listens_on_is_refused(cluster: Cluster) -> None:
    ip = cluster.list("Pod", selector="app=web")[0]["status"]["podIP"]
    assert cluster.connect("client", f"http://{ip}:9").outcome == "refused"


def test_a_policy_closes_and_says_so(cluster: Cluster) -> None:
    name = cluster.list("Pod", selector="app=web")[0]["metadata"]["name"]
    assert cluster.can_connect("client", name, 8080)
    spec = {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Ingress"]}
    cluster.apply({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny"}, "spec": spec})
    cluster.run_until_converged()
    assert not cluster.can_connect("client", name, 8080)
    assert "is not allowed by NetworkPolicy deny" in cluster.connect("client", "http://web").hops[-1]


def test_cut_links_and_dead_nodes_time_out_until_they_are_back(cluster: Cluster) -> None:
    home = cluster.get("Pod", "client")["spec"]["nodeName"]
    far = next(pod for pod in cluster.list("Pod", selector="app=web") if pod["spec"]["nodeName"] != home)
    url = f"http://{far['status']['podIP']}:8080"
    cluster.network.links.partition([home], [far["spec"]["nodeName"]])
    assert f"the link between {home} and {far['spec']['nodeName']} is cut" == cluster.connect("client", url).hops[-1]
    cluster.network.links.heal()
    assert cluster.connect("client", url)
    cluster.fail_node(far["spec"]["nodeName"])
    assert cluster.connect("client", url).outcome == "timed out"
    cluster.restore_node(far["spec"]["nodeName"])
    cluster.run_until_converged()
    assert cluster.connect("client", "http://web")


def test_a_stopped_kube_proxy_keeps_its_old_rules(cluster: Cluster) -> None:
    home = cluster.get("Pod", "client")["spec"]["nodeName"]
    cluster.network.proxies.stop(home)
    old = {pod["status"]["podIP"] for pod in cluster.list("Pod", selector="app=web")}
    cluster.scale("Deployment", "web", 0)
    cluster.run_until_converged()
    stale = cluster.connect("client", "http://web")
    assert stale.outcome == "timed out"
    assert f"no Pod, Service or node has the address {stale.hops[-1].rpartition(' ')[2]}" == stale.hops[-1]
    assert stale.hops[-1].rpartition(" ")[2] in old
    cluster.network.proxies.restart(home)
    assert cluster.connect("client", "http://web").outcome == "refused"


@pytest.mark.parametrize("url", ["ftp://web", "http://", "tcp://web", "http://web:0x50"])
def test_a_url_that_is_none_is_named(cluster: Cluster, url: str) -> None:
    with pytest.raises(ValueError, match="expected http://host"):
        cluster.connect("client", url)


def test_unknown_pods_and_modes(cluster: Cluster) -> None:
    with pytest.raises(ApiError, match='pods "ghost" not found'):
        cluster.connect("ghost", "http://web")
    with pytest.raises(ValueError, match="proxy_mode is 'userspace'; expected one of iptables, ipvs, nftables"):
        Cluster(nodes=1, proxy_mode="userspace")


def with_client(*objects, **options):
    cluster = Cluster(nodes=2, **options)
    cluster.apply(*objects, builders.pod("client", nodeName="node-2"))
    return cluster.run_until_converged()


def stop_balancers(cluster):
    for host in ("lb-1", "lb-2"):
        cluster.parts.crash("haproxy", host)


@pytest.mark.parametrize("url", ["http://web", "https://kubernetes.default"])
@pytest.mark.parametrize("outage", [lambda cluster: cluster.inject("lose-quorum"), stop_balancers])
def test_a_first_connection_needs_no_api(outage, url):
    cluster = with_client(builders.deployment("web"), builders.service("web"), control_planes=3)
    outage(cluster)
    start = cluster.run_for("10s").virtual_seconds
    assert cluster.connect("client", url)
    assert cluster.virtual_seconds == start


def test_the_rules_follow_the_api_again_after_an_outage():
    cluster = with_client(builders.deployment("web"), builders.service("web"), control_planes=3)
    cluster.inject("lose-quorum", duration="20s")
    assert cluster.run_for("10s").connect("client", "http://web")
    cluster.run_for("1m").scale("Deployment", "web", 0)
    assert cluster.run_until_converged().connect("client", "http://web").outcome == "refused"


@pytest.mark.parametrize("options", [{}, {"control_planes": 3}])
def test_without_an_apiserver_only_its_own_service_fails(options):
    cluster = with_client(builders.deployment("web"), builders.service("web"), **options)
    cluster.parts.crash("kube-apiserver", "")
    assert cluster.connect("client", "http://web")
    assert cluster.connect("client", "https://kubernetes.default").outcome == "refused"


@pytest.mark.parametrize(("port", "outcome"), [(6443, "connected"), (443, "timed out")])
def test_an_egress_policy_sees_the_port_of_the_apiserver_itself(port, outcome):
    spec = {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"ports": [{"port": port}]}]}
    cluster = with_client({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "api"}, "spec": spec})
    assert cluster.connect("client", "https://10.96.0.1").outcome == outcome


@pytest.mark.parametrize("source", [None, "client", "web"])
@pytest.mark.parametrize(
    ("url", "pod"),
    [
        ("http://172.16.0.1:8000", "default/web"),
        ("http://172.16.0.1:30080", "default/web"),
        ("udp://172.16.0.1:8000", ""),
        ("http://172.16.0.2:8000", ""),
        ("http://172.16.0.1:8001", ""),
    ],
)
def test_host_ports_and_node_ports_beside_a_pod_on_the_host_network(source, url, pod):
    web = builders.pod("web", nodeName="node-1", labels={"app": "web"})
    on_loopback = {"containerPort": 81, "hostPort": 8001, "hostIP": "127.0.0.1"}
    web["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 8000, "name": "http"}, on_loopback]
    agent = builders.pod("agent", nodeName="node-1", hostNetwork=True)
    cluster = with_client(web, agent, builders.service("web", type="NodePort", ports=PORTS))
    assert cluster.connect(source, url).pod == pod


APP = {"name": "app", "image": "app:1"}
EXPORTER = {"name": "exporter", "image": "exporter:1", "ports": [{"containerPort": 9113}]}
CRASHING = {"command": ["false"]}


@pytest.mark.parametrize(
    ("spec", "open_ports"),
    [
        ({"containers": [APP, EXPORTER]}, [80, 9113]),
        ({"containers": [EXPORTER, APP]}, [80, 9113]),
        ({"containers": [APP], "initContainers": [EXPORTER | {"restartPolicy": "Always"}]}, [80, 9113]),
        ({"containers": [APP | {"ports": [{"containerPort": 80}]}, {"name": "logs", "image": "logs:1"}]}, [80]),
        ({"containers": [APP | CRASHING, EXPORTER]}, [9113]),
        ({"containers": [APP, EXPORTER | CRASHING]}, [80]),
    ],
)
def test_each_running_container_has_its_ports(spec, open_ports):
    web = builders.pod("web") | {"spec": spec}
    web["metadata"]["annotations"] = {"kubectl.kubernetes.io/default-container": "app"}
    cluster = with_client(web)
    ip = cluster.get("Pod", "web")["status"]["podIP"]
    assert [port for port in (80, 9113) if cluster.connect("client", f"tcp://{ip}:{port}")] == open_ports


@pytest.mark.parametrize(("policy", "outcome"), [("ClusterFirstWithHostNet", "connected"), ("ClusterFirst", "no such host")])
def test_the_dns_policy_decides_whether_a_pod_on_the_host_network_resolves_services(cluster, policy, outcome):
    cluster.apply(builders.pod("agent", hostNetwork=True, dnsPolicy=policy))
    assert cluster.run_until_converged().connect("agent", "http://web").outcome == outcome


def without_policy(server, *searches):
    return {"dnsPolicy": "None", "dnsConfig": {"nameservers": [server], "searches": list(searches)}}


@pytest.mark.parametrize(
    ("spec", "host", "outcome"),
    [
        ({"dnsPolicy": "Default"}, "web.default.svc.cluster.local", "no such host"),
        ({"dnsPolicy": "Default", "hostAliases": [{"ip": "WEB", "hostnames": ["shop.example"]}]}, "Shop.example", "connected"),
        ({"hostAliases": [{"ip": "192.0.2.1", "hostnames": ["web"]}]}, "web", "timed out"),
        ({"namespace": "kube-public"}, "web", "no such host"),
        ({"namespace": "kube-public", "dnsConfig": {"searches": ["default.svc.cluster.local."]}}, "web", "connected"),
        (without_policy("10.96.0.10"), "web", "no such host"),
        (without_policy("10.96.0.10", "svc.cluster.local"), "web.default", "connected"),
        (without_policy("8.8.8.8", "svc.cluster.local"), "web.default", "no such host"),
    ],
)
def test_a_pod_resolves_names_by_its_own_settings(cluster, spec, host, outcome):
    pod = builders.pod("agent", **spec)
    for alias in pod["spec"].get("hostAliases", ()):
        alias["ip"] = alias["ip"].replace("WEB", cluster.get("Service", "web")["spec"]["clusterIP"])
    cluster.apply(pod)
    source = f"{spec.get('namespace', 'default')}/agent"
    assert cluster.run_until_converged().connect(source, f"http://{host}").outcome == outcome


def test_a_partition_cuts_a_pod_off_from_the_apiserver_but_a_crashed_kubelet_does_not(cluster):
    node = cluster.get("Pod", "client")["spec"]["nodeName"]
    cluster.inject("crash", component="kubelet", node=node)
    assert cluster.run_for("1s").connect("client", "https://kubernetes.default")
    cluster.partition(node)
    assert cluster.connect("client", "https://kubernetes.default").outcome == "timed out"
    cluster.heal()
    assert cluster.connect("client", "https://kubernetes.default")


def test_a_pod_reaches_the_api_until_the_last_apiserver_is_isolated():
    cluster = Cluster(nodes=1, control_planes=2)
    cluster.apply(builders.pod("client"))
    cluster.run_until_converged()
    cluster.hosts["master-1"].isolate()
    assert cluster.connect("client", "https://kubernetes.default")
    cluster.hosts["master-2"].isolate()
    assert cluster.connect("client", "https://kubernetes.default").outcome == "timed out"


def test_only_a_sidecar_answers_while_a_later_init_container_runs(cluster):
    proxy = {"name": "proxy", "image": "proxy:1", "restartPolicy": "Always", "ports": [{"containerPort": 9000, "hostPort": 9001}]}
    restore = {"name": "restore", "image": "restore:1", "command": ["sleep", "600"]}
    cluster.apply(builders.pod("db", initContainers=[proxy, restore]))
    status = cluster.run_for("1m").get("Pod", "db")["status"]
    assert cluster.connect("client", f"http://{status['podIP']}:9000")
    assert cluster.connect(None, f"http://{status['hostIP']}:9001")
    assert cluster.connect("client", f"http://{status['podIP']}:80").outcome == "refused"


@pytest.mark.parametrize("options", [{}, {"watch_latency": "700ms"}, {"control_planes": 3}])
def test_a_pod_connects_as_soon_as_it_is_ready_although_the_network_was_used_before(options) -> None:
    cluster = Cluster(nodes=2, **options)
    cluster.apply(builders.deployment("web", 1), builders.service("web"), builders.pod("first"))
    assert cluster.run_for("20s").connect("first", "http://web")
    cluster.apply(builders.pod("second"))
    with pytest.raises(ValueError, match="no address yet"):
        cluster.connect("second", "http://web")
    cluster.run_until("Pod second Ready")
    assert cluster.connect("second", "http://web")
    assert cluster.can_connect("first", "second", 80)


def node_port_of(cluster, node):
    return f"http://{cluster.get('Node', node)['status']['addresses'][0]['address']}:30080"


def outcomes_from_outside(cluster, url):
    return {cluster.connect(None, url).outcome for _ in range(40)}


def test_an_outside_client_needs_its_entry_node_and_the_link_from_there(cluster):
    cluster.network.links.cut("node-1", "node-2")
    assert outcomes_from_outside(cluster, node_port_of(cluster, "node-1")) == {"connected", "timed out"}
    assert outcomes_from_outside(cluster, node_port_of(cluster, "node-3")) == {"connected"}
    cluster.fail_node("node-3")
    assert outcomes_from_outside(cluster, node_port_of(cluster, "node-3")) == {"timed out"}


def test_a_load_balancer_avoids_a_node_behind_a_partition(cluster):
    cluster.patch("Service", "web", {"spec": {"externalIPs": ["198.51.100.7"]}})
    cluster.partition("node-3")
    assert outcomes_from_outside(cluster.run_for("2m"), "http://198.51.100.7") == {"connected"}


def test_the_hops_name_a_service_or_node_that_kube_proxy_has_not_seen(cluster):
    assert cluster.connect("client", "http://web")
    cluster.apply(builders.service("new"))
    assert "has no rule yet" in cluster.connect("client", "http://new").hops[-1]
    cluster.add_nodes(1)
    assert cluster.connect(None, node_port_of(cluster, "node-4")).hops[0] == "kube-proxy on node-4 has no rules"


def test_the_hops_promise_no_rule_on_a_deleted_node(cluster):
    cluster.delete("Node", cluster.get("Pod", "client")["spec"]["nodeName"])
    assert cluster.connect("client", "http://web").hops[-1].endswith("has no rule")


@pytest.mark.parametrize(
    ("rule", "resolves"),
    [
        ({"ports": [{"port": 53, "protocol": "TCP"}]}, False),
        ({"to": [{"podSelector": {}}]}, False),
        ({"to": [{"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}]}, True),
        ({"to": [{"ipBlock": {"cidr": "10.0.0.2/32"}}], "ports": [{"port": 53, "protocol": "UDP"}]}, True),
        ({"ports": [{"port": 1, "endPort": 1024, "protocol": "UDP"}]}, True),
        ({"to": [{"ipBlock": {"cidr": "10.0.0.2/32"}}], "ports": [{"port": 1, "endPort": 1024, "protocol": "UDP"}]}, True),
        ({"to": [{"ipBlock": {"cidr": "10.0.0.2/32"}}], "ports": [{"protocol": "UDP"}]}, True),
        ({"to": [{"ipBlock": {"cidr": "10.0.0.2/32"}}], "ports": [{"port": 54, "endPort": 1024, "protocol": "UDP"}]}, False),
    ],
)
def test_lookups_without_an_egress_rule_for_dns_time_out(cluster, rule, resolves):
    assert cluster.connect("client", "http://web")
    spec = {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"ports": [{"port": 8080}]}, rule]}
    cluster.apply({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "out"}, "spec": spec})
    connection = cluster.connect("client", "http://web")
    assert bool(connection) == resolves
    assert ("no rule for DNS" in connection.hops[-1]) != resolves
    assert cluster.connect("client", f"http://{cluster.get('Service', 'web')['spec']['clusterIP']}")


def test_lookups_stay_with_one_members_store_during_a_rollout():
    """Each change of the store would rebuild the indexes over it."""
    cluster = Cluster(nodes=1, control_planes=3, seed=1)  # with this seed, the leader is not the first member
    cluster.apply(builders.deployment("web", 3))
    assert len({id(cluster.run_for("1ms").parts._newest_store()) for _ in range(100)}) == 1
