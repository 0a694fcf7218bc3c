"""A hosted program sends nothing to a cluster of the user's own kubeconfig. A mock on loopback stands for that cluster."""

import _socket
import asyncio
import http.client
import json
import os
import shutil
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import ProxyHandler, build_opener, urlopen

import pytest

from kubesim import Cluster, Quorum
from kubesim.hosting.contract import OperatorError
from kubesim.server.apiserver.auth import certificates

pytestmark = pytest.mark.slow
kubernetes = pytest.importorskip("kubernetes")
HOST = "api.production.test"  # the fixture resolves it to loopback
REFUSED = "a real cluster of .*; nothing was sent. Create its Kubernetes client inside"
# Prints the name of the cluster at the default path, that in KUBECONFIG, and the in-cluster host.
SHOW = """
import json, os
paths = os.path.expanduser("~/.kube/config"), os.environ["KUBECONFIG"]
print(*(json.load(open(each))["clusters"][0]["name"] for each in paths), os.environ.get("KUBERNETES_SERVICE_HOST"))
"""
# Lists the namespaces as client-go's out-of-cluster example does, without reading KUBECONFIG, and stays alive.
DEFAULT_PATH_CLIENT = """
import json, os, ssl, time, urllib.request
config = json.load(open(os.path.expanduser("~/.kube/config")))
url, token = config["clusters"][0]["cluster"]["server"], config["users"][0]["user"]["token"]
request = urllib.request.Request(url + "/api/v1/namespaces", headers={"Authorization": "Bearer " + token})
answer = urllib.request.urlopen(request, context=ssl._create_unverified_context()).read()
open(os.path.expanduser("~/answer"), "wb").write(answer + open(os.path.expanduser("~/settings"), "rb").read())
time.sleep(100)
"""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # keeps connections open, for the clients' pools

    def respond(self):
        self.rfile.read(int(self.headers.get("Content-Length") or 0))
        self.server.seen.append(f"{self.command} {self.path}")
        body = b'{"apiVersion": "v1", "kind": "Status", "metadata": {}, "items": [], "gitVersion": "v1.34.0"}'
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_DELETE = do_CONNECT = respond

    def log_message(self, *_):
        pass


@pytest.fixture
def mock(tmp_path):
    """Return a function that starts a server, which notes each request in ``seen``."""
    servers = []

    def start(host="127.0.0.1", uses_tls=False):
        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        server.handle_error = lambda *_: None
        if uses_tls:
            pair = certificates.make_server(certificates.make_authority(is_always_valid=True), ["127.0.0.1"], is_always_valid=True)
            (tmp_path / "server.pem").write_bytes(pair.certificate + pair.key)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(tmp_path / "server.pem")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        server.seen, server.url = [], f"{'https' if uses_tls else 'http'}://{host}:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        servers.append(server)
        return server

    yield start
    for server in servers:
        server.shutdown()
        server.server_close()


@pytest.fixture
def home(tmp_path, monkeypatch):
    """An empty home, and an environment without clusters and proxies."""
    for name in [*os.environ]:
        if name.startswith("KUBERNETES_") or name == "KUBECONFIG" or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    lookup = _socket.getaddrinfo
    monkeypatch.setattr(_socket, "getaddrinfo", lambda host, *rest: lookup("127.0.0.1" if host == HOST else host, *rest))
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "home" / ".kube").mkdir(parents=True)
    return tmp_path / "home"


def write_kubeconfig(path, url, name="production"):
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": name,
        "clusters": [{"name": name, "cluster": {"server": url}}],
        "users": [{"name": "me", "user": {"token": "token"}}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": "me"}}],
    }
    path.write_text(json.dumps(config))
    return str(path)


@pytest.fixture
def production(mock, home):
    server = mock()
    server.kubeconfig = write_kubeconfig(home / ".kube" / "config", server.url)
    return server


def run(function):
    with Cluster(nodes=1) as cluster:
        return cluster.spawn(function, name="janitor").join("1m")


def assert_refused(function, server):
    """The test fails although the program catches the error, and the server sees nothing more."""

    def careless():
        with suppress(Exception):
            function()

    seen = [*server.seen]
    with pytest.raises(AssertionError, match=f"janitor calls .*{REFUSED}"):
        run(careless)
    assert server.seen == seen


def test_a_client_that_was_made_at_import_is_refused(production):
    with kubernetes.config.new_client_from_config(production.kubeconfig) as client:
        assert_refused(lambda: kubernetes.client.CoreV1Api(client).delete_collection_namespaced_config_map("default"), production)


def test_a_kubeconfig_that_is_loaded_by_name_is_refused(production):
    def main():
        kubernetes.config.load_kube_config("~/.kube/config")
        kubernetes.client.CoreV1Api().list_namespace()

    assert_refused(main, production)


def test_the_blocking_api_of_kr8s_is_refused(production, monkeypatch):
    kr8s = pytest.importorskip("kr8s")
    monkeypatch.setattr(Handler, "protocol_version", "HTTP/1.0")  # kr8s cannot be told to close its connections
    api = kr8s.api(kubeconfig=production.kubeconfig)
    api.version()
    assert_refused(api.version, production)


def test_a_kopf_operator_with_a_shared_client_is_refused(production):
    kopf = pytest.importorskip("kopf")

    def handlers():
        @kopf.on.create("configmaps")
        def clean(**_):
            with suppress(Exception):
                kubernetes.client.CoreV1Api(client).delete_collection_namespaced_secret("default")

    client = kubernetes.config.new_client_from_config(production.kubeconfig)
    with client, Cluster(nodes=1) as cluster, pytest.raises(AssertionError, match=REFUSED):
        cluster.add_operator(handlers)
        cluster.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
        cluster.run_for("10s")
    assert production.seen == []


@pytest.mark.parametrize("uses_tls", [False, True])
@pytest.mark.parametrize("host", [HOST, "localhost"])
@pytest.mark.parametrize("is_pooled", [False, True])
def test_a_connection_to_a_host_name_is_refused(mock, home, is_pooled, host, uses_tls):
    server = mock(host, uses_tls)
    write_kubeconfig(home / ".kube" / "config", server.url)
    options = {"context": ssl._create_unverified_context()} if uses_tls else {}
    connection = (http.client.HTTPSConnection if uses_tls else http.client.HTTPConnection)(host, server.server_port, **options)

    def send():
        connection.request("DELETE", "/api/v1/namespaces/shop")
        connection.getresponse().read()

    if is_pooled:
        send()
    assert_refused(send, server)
    connection.close()


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_request_through_a_proxy_is_refused(mock, home, scheme):
    proxy = mock()
    write_kubeconfig(home / ".kube" / "config", f"{scheme}://{HOST}")
    assert_refused(lambda: build_opener(ProxyHandler({scheme: proxy.url})).open(f"{scheme}://{HOST}/api"), proxy)


def test_an_async_client_is_refused(production):
    assert_refused(lambda: asyncio.run(asyncio.open_connection("127.0.0.1", production.server_port)), production)


def test_a_thread_pool_of_the_test_is_refused_while_it_works_for_the_program(production):
    def main():
        calls.append(pool.submit(lambda: is_between_rounds.wait() and urlopen(production.url)))
        threading.Event().wait()

    calls, is_between_rounds = [], threading.Event()
    with ThreadPoolExecutor(1) as pool, Cluster(nodes=1) as cluster:
        pool.submit(int).result()
        cluster.spawn(main)
        cluster.run_for("1s")
        is_between_rounds.set()
        calls[0].exception()
        with pytest.raises(AssertionError, match=REFUSED):
            cluster.run_for("1s")
    assert production.seen == []


@pytest.mark.parametrize("variable", ["KUBECONFIG", "KUBERNETES_SERVICE_HOST"])
def test_the_servers_of_the_variables_are_refused(mock, home, monkeypatch, variable):
    server = mock()
    paths = f"{home / 'missing'}{os.pathsep}{write_kubeconfig(home / 'other', server.url)}"
    monkeypatch.setenv(variable, paths if variable == "KUBECONFIG" else "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.server_port))
    assert_refused(lambda: urlopen(server.url), server)


def test_a_program_of_a_quorum_is_refused(production):
    with Quorum() as quorum, pytest.raises(AssertionError, match=REFUSED):
        quorum.spawn(lambda: urlopen(production.url)).join("1m")
    assert production.seen == []


def test_mocks_served_clusters_and_the_test_itself_are_not_refused(production, mock, home, monkeypatch):
    other, served = mock(), mock()
    monkeypatch.setenv("KUBECONFIG", write_kubeconfig(home / "served", served.url, name="kubesim"))

    def main():
        urlopen(other.url).close()
        urlopen(served.url).close()
        threading.Event().wait()

    with Cluster(nodes=1) as cluster:
        cluster.spawn(main)
        cluster.run_for("1s")
        urlopen(production.url).close()
    assert (other.seen, served.seen, production.seen) == (["GET /"],) * 3


@pytest.mark.parametrize("text", ["", "[", "- 1", "clusters:", "clusters: [1, {name: a}, {name: b, cluster: {server: 'https://b:x'}}]"])
def test_a_broken_kubeconfig_stops_no_program(home, text):
    (home / ".kube" / "config").write_text(text)
    assert run(lambda: 7) == 7


@pytest.mark.parametrize("way", ["inherited", "copied", "empty", "system", "asyncio"])
def test_each_default_of_a_subprocess_leads_to_the_simulated_cluster(production, home, monkeypatch, way):
    monkeypatch.setenv("KUBECONFIG", production.kubeconfig)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(production.server_port))
    (home / "show.py").write_text(SHOW)
    script, copied = f"{sys.executable} -S {home}/show.py > {home}/output", dict(os.environ)

    async def with_asyncio():
        process = await asyncio.create_subprocess_shell(script, env=copied)
        while process.returncode is None:
            await asyncio.to_thread(subprocess.run, ["sleep", "0.05"])

    def main():
        if way == "system":
            os.system(script)
        else:
            subprocess.run(script, shell=True, env={"inherited": None, "copied": copied, "empty": {}}[way], check=True)

    run(with_asyncio if way == "asyncio" else main)
    assert (home / "output").read_text() == "kubesim kubesim None\n"


def test_a_subprocess_keeps_the_kubeconfig_of_another_simulated_cluster_and_its_own_home(production, home, tmp_path):
    env = {"KUBECONFIG": write_kubeconfig(home / "served", "https://127.0.0.1:1", name="kubesim"), "HOME": str(tmp_path)}
    output = run(lambda: subprocess.check_output("echo $KUBECONFIG $HOME", shell=True, env=env, text=True))
    assert output.split() == [*env.values()]


@pytest.mark.skipif(not shutil.which("kubectl"), reason="needs kubectl")
def test_kubectl_with_a_copied_environment_reaches_the_simulated_cluster(production):
    env = {**os.environ, "KUBECONFIG": production.kubeconfig}
    assert "node/node-1" in run(lambda: subprocess.check_output(["kubectl", "get", "nodes", "-o", "name"], env=env, text=True))
    assert production.seen == []


def test_an_argument_that_names_a_real_cluster_is_refused(production):
    with pytest.raises(AssertionError, match="janitor runs a command with .*/.kube/config, which leads to a real cluster"):
        run(lambda: subprocess.run(["true", f"--kubeconfig={production.kubeconfig}"], check=True))
    with Cluster(nodes=1) as cluster, pytest.raises(OperatorError, match="did not start: .* leads to a real cluster"):
        cluster.add_operator(["sh", "-c", f"true --server '{production.url}'"])


def test_a_relative_argument_is_looked_up_in_the_folder_of_the_subprocess(production, home, tmp_path, monkeypatch):
    command = ["true", "--kubeconfig", ".kube/config"]
    with pytest.raises(AssertionError, match="which leads to a real cluster"):
        run(lambda: subprocess.run(command, cwd=home, check=True))
    (tmp_path / "other").mkdir()
    monkeypatch.chdir(home)
    assert run(lambda: subprocess.call(command, cwd=tmp_path / "other")) == 0


def test_a_command_finds_the_simulated_cluster_at_the_default_path_and_the_users_files_beside_it(production, home):
    (home / "settings").write_text(" and the settings")
    with Cluster(nodes=1) as cluster:
        cluster.add_operator([sys.executable, "-S", "-c", DEFAULT_PATH_CLIENT], patience=0.5)
    assert production.seen == []
    answer = (home / "answer").read_text()
    assert "kube-system" in answer
    assert answer.endswith(" and the settings")
    assert json.loads(Path(production.kubeconfig).read_text())["clusters"][0]["name"] == "production"


def test_a_function_and_its_subprocesses_see_the_files_of_each_other(home):
    def main():
        subprocess.run("echo first > ~/first", shell=True, check=True)
        (home / "second").write_text((home / "first").read_text() + "second")
        return subprocess.check_output("cat ~/second", shell=True, text=True)

    assert run(main) == "first\nsecond"
    assert sorted(os.listdir(home)) == [".kube", "first", "second"]


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("mv a a.bak; echo 3 > a", {"a": "3", "a.bak": "1", "b": "2"}),
        ("mv b c; mv a b", {"b": "1", "c": "2"}),
        ("mv a c; mv b a; mv c b", {"a": "2", "b": "1"}),
        ("ln -s ~/a ~/c", {"a": "1", "b": "2", "c": "1"}),
        ("rm a", {"a": "1", "b": "2"}),
    ],
)
def test_a_subprocess_loses_no_file_at_the_top_of_the_home(home, script, expected):
    (home / "a").write_text("1")
    (home / "b").write_text("2")
    run(lambda: subprocess.run(f"cd; {script}", shell=True, check=True))
    assert {each.name: each.read_text().strip() for each in home.iterdir() if each.name != ".kube"} == expected


def test_a_subprocess_makes_a_folder_again(home):
    def main():
        subprocess.run("rm -r ~/replaced; mkdir ~/replaced; echo 1 > ~/replaced/new", shell=True, check=True)
        (home / "removed").rmdir()
        subprocess.run("mkdir ~/removed", shell=True, check=True)

    (home / "removed").mkdir()
    (home / "replaced" / "old").mkdir(parents=True)
    run(main)
    assert (home / "replaced" / "new").read_text() == "1\n"
    assert (home / "removed").is_dir()


def test_a_subprocess_keeps_a_kubeconfig_that_its_program_makes_for_the_simulated_cluster(production, mock, home, monkeypatch):
    def is_kept(path):
        return subprocess.check_output("echo $KUBECONFIG", shell=True, env={"KUBECONFIG": str(path)}, text=True).strip() == str(path)

    def main():
        url = json.loads(Path(os.environ["KUBECONFIG"]).read_text())["clusters"][0]["cluster"]["server"]
        assert is_kept(write_kubeconfig(home / "tenant", url, name="tenant"))
        assert is_kept(home / "yet-to-be-written")
        assert not is_kept(write_kubeconfig(home / "staging", other.url))
        assert not is_kept(home / "missing")
        assert not is_kept("relative")
        assert not is_kept(home / "pipe")

    other = mock()
    os.mkfifo(home / "pipe")
    monkeypatch.setenv("KUBECONFIG", str(home / "missing"))
    run(main)


@pytest.mark.parametrize("way", ["asyncio", "poll"])
def test_a_function_sees_the_new_file_of_a_subprocess_however_it_learns_of_the_end(home, way):
    async def with_asyncio():
        process = await asyncio.create_subprocess_shell("echo > ~/new")
        while process.returncode is None:
            await asyncio.sleep(0.001)
        return (home / "new").exists()

    def with_poll():
        process = subprocess.Popen("echo > ~/new", shell=True)
        while process.poll() is None:
            pass
        return (home / "new").exists()

    with Cluster(nodes=1) as cluster:
        assert cluster.spawn(with_asyncio if way == "asyncio" else with_poll).join("1h")


def test_the_folder_and_the_environment_of_a_subprocess_may_be_positional(production, home):
    def output(*command):
        env = {"WORD": "kept", "KUBECONFIG": production.kubeconfig}
        return subprocess.Popen(command, -1, None, None, subprocess.PIPE, None, None, True, False, home, env, True).communicate()[0]

    word, kubeconfig = run(lambda: output("sh", "-c", "echo $WORD $KUBECONFIG")).split()
    assert word == "kept"
    assert kubeconfig != production.kubeconfig
    with pytest.raises(AssertionError, match="which leads to a real cluster"):
        run(lambda: output("true", "--kubeconfig", ".kube/config"))
