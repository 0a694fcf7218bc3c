"""``Cluster.on_exec``, and what a real client sees of an exec or a watch."""

import time

import pytest

from kubesim import Cluster
from kubesim.server.apiserver.exec.containers import Containers
from kubesim.testing import ExecResult, builders, explore

kubernetes = pytest.importorskip("kubernetes")
stream = pytest.importorskip("kubernetes.stream").stream


@pytest.fixture
def cluster():
    with Cluster(nodes=1) as cluster:
        cluster.apply(builders.pod("db-0"), builders.pod("web"))
        yield cluster.run_until_converged()


def run(cluster, pod, *command, stdin=b""):
    return tuple(Containers(cluster.apiserver, cluster.parts.kubelets).shell("default", pod, "").run(command, stdin))


def execute(api, pod, *command):
    session = stream(api.connect_get_namespaced_pod_exec, pod, "default", command=command, stdout=True, stderr=True, _preload_content=False)
    try:
        session.run_forever(timeout=60)
        return session.read_stdout(), session.read_stderr(), session.returncode
    finally:
        session.sock.shutdown()  # close() does nothing once the server has closed


def test_a_rule_matches_the_start_of_a_command_in_some_pods(cluster):
    rule = cluster.on_exec("redis-cli ping", "PONG\n", pod="db-*")
    assert run(cluster, "db-0", "/usr/bin/redis-cli", "ping", "-x") == (b"PONG\n", b"", 0)
    assert run(cluster, "db-0", "sh", "-c", "which redis-cli && redis-cli ping | grep PONG")[0] == b"/bin/redis-cli\nPONG\n"
    assert run(cluster, "web", "redis-cli", "ping")[2] == run(cluster, "db-0", "redis-cli", "info")[2] == 127
    assert [each.command[1:] for each in rule.calls] == [["ping", "-x"], ["ping"]]


def test_env_and_timeout_run_their_command(cluster):
    cluster.on_exec("psql", ExecResult(stdout="1", exit_code=3))
    assert run(cluster, "web", "env", "PGUSER=a", "psql") == run(cluster, "web", "timeout", "5s", "psql") == (b"1", b"", 3)
    assert run(cluster, "web", "env", "redis-cli")[2] == 127
    assert run(cluster, "web", "sh", "-c", "env A=1 env | grep ^A=; printenv A") == (b"A=1\n", b"", 1)
    assert run(cluster, "web", "env", "-i", "psql")[2] == run(cluster, "web", "timeout", "psql")[2] == 2


def test_a_later_rule_wins_unless_it_returns_none(cluster):
    cluster.on_exec("psql", "old")
    cluster.on_exec("", lambda call: call.stdin.upper() or None)
    assert run(cluster, "web", "psql", stdin=b"select")[0] == b"SELECT"
    assert [run(cluster.fork(), "web", name)[0] for name in ("psql", "hostname")] == [b"old", b"web\n"]


def test_mistakes_are_named(cluster):
    for command, result, message in ((5, "", "command is 5"), ("a", 5, "strings or bytes")):
        with pytest.raises(ValueError, match=message):
            cluster.on_exec(command, result)


def wrong(call):
    raise AssertionError("wrong argument")


def call_tool():
    with kubernetes.client.ApiClient() as client:
        return execute(kubernetes.client.CoreV1Api(client), "db-0", "tool")


def test_an_exception_outside_a_run_is_raised_at_the_end():
    with pytest.raises(pytest.fail.Exception, match="no tool"), Cluster(nodes=1) as cluster:
        cluster.apply(builders.pod("web"))
        cluster.run_until_converged().on_exec("tool", lambda call: pytest.fail("no tool"))
        assert run(cluster, "web", "tool")[2] == 1


def test_an_exception_ends_the_run(cluster):
    cluster.on_exec("tool", wrong)
    start = cluster.now
    cluster.spawn(call_tool)
    with pytest.raises(AssertionError, match="wrong argument") as caught:
        cluster.run_for("1h")
    assert (cluster.now, caught.value.__notes__) == (start, ["raised in the function given to on_exec, for `tool` in Pod db-0"])
    with pytest.raises(AssertionError, match="wrong argument"):
        cluster.spawn(call_tool).join()


def test_an_exception_is_a_finding_of_explore():
    def scenario(cluster):
        cluster.apply(builders.pod("db-0"))
        cluster.run_until_converged().on_exec("tool", wrong)
        cluster.spawn(call_tool).join()

    with pytest.raises(AssertionError, match="wrong argument"):
        explore(scenario, budget=0)


def test_an_exception_in_a_served_cluster_reaches_the_client_and_the_test(kubesim):
    kubesim.cluster.apply(builders.pod("db-0"))
    kubesim.cluster.on_exec("tool", wrong)
    kubesim.wait_for("Pod db-0 Running")
    api = kubernetes.client.CoreV1Api(kubesim.api_client)
    for next_call in (lambda: kubesim.cluster.advance("1s"), kubesim.close):
        stdout, stderr, code = execute(api, "db-0", "tool")
        assert (stdout, stderr.splitlines()[-1], code) == ("", "AssertionError: wrong argument", 1)
        with pytest.raises(AssertionError, match="wrong argument"):
            next_call()
    assert not kubesim.is_running


def test_the_official_client_gets_output_and_exit_status(kubesim):
    kubesim.cluster.apply(builders.pod("db-0"))
    kubesim.cluster.on_exec("python3 -c", lambda call: ExecResult(call.command[2], call.pod["metadata"]["name"], 3))
    kubesim.wait_for("Pod db-0 Running")
    assert execute(kubernetes.client.CoreV1Api(kubesim.api_client), "db-0", "python3", "-c", "pass") == ("pass", "db-0", 3)


def test_an_exec_from_a_spawned_function_takes_no_time(cluster):
    def probe():
        start = time.time()
        with kubernetes.client.ApiClient() as client:
            return execute(kubernetes.client.CoreV1Api(client), "db-0", "pg_isready"), time.time() - start

    cluster.on_exec("pg_isready", "accepting connections\n")
    assert cluster.spawn(probe).join() == (("accepting connections\n", "", 0), 0)


@pytest.mark.parametrize("method", ["exec", "attach"])
def test_version_4_refuses_the_handshake_until_the_container_runs(kubesim, method):
    pod = builders.pod("db")
    pod["metadata"]["annotations"] = {"kubesim.dev/start-delay": "1m"}
    kubesim.cluster.apply(pod)
    kubesim.cluster.advance("5s")
    kubesim.api_client.set_default_header("sec-websocket-protocol", "v4.channel.k8s.io")
    connect = getattr(kubernetes.client.CoreV1Api(kubesim.api_client), f"connect_get_namespaced_pod_{method}")
    with pytest.raises(kubernetes.client.ApiException, match=r"(?s)500.*container not found"):
        stream(connect, "db", "default", stdout=True, **({"command": ["date"]} if method == "exec" else {}))


@pytest.mark.parametrize(("query", "duration"), [("", "31m"), ("&timeoutSeconds=600", "11m")])
def test_a_watch_ends_by_the_clusters_clock_with_its_events_and_a_bookmark(kubesim, query, duration):
    configuration = kubesim.api_client.configuration
    url = f"{configuration.host}/api/v1/namespaces/default/secrets?watch=1&allowWatchBookmarks=1{query}"
    headers = {each["key"]: each["value"] for each in configuration.auth_settings().values() if each["value"]}
    response = kubesim.api_client.rest_client.pool_manager.request("GET", url, headers=headers, preload_content=False, timeout=60)
    kubesim.cluster.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "one"}})
    kubesim.cluster.advance(duration)
    assert [line.split(b'"')[3] for line in response.read().splitlines()] == [b"ADDED", b"BOOKMARK"]
