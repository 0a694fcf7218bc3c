"""Run Deployments on the real etcd, kube-apiserver, kube-controller-manager and kube-scheduler, on loopback.

There are no kubelets: this process starts each bound Pod with one status write and ends it with one delete, and its own CPU time is not
counted. The real side also does without node heartbeats, proxies, authorization, fsync and client rate limits, and its scheduler samples
nodes as by default.
"""

import json
import secrets
import shutil
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from http.client import HTTPSConnection
from ipaddress import IPv4Address
from pathlib import Path

from bench.figures import cpu_seconds, peak_memory_bytes
from bench.shapes import Object, is_rolled_out, pod_count, too_large_deployment

BINARIES = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
LOOPBACK, TIMEOUT_SECONDS = "127.0.0.1", 300
PODS, DEPLOYMENTS = "/api/v1/namespaces/default/pods", "/apis/apps/v1/namespaces/default/deployments"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
PATHS = {"Deployment": DEPLOYMENTS, "Service": "/api/v1/namespaces/default/services"}
PATHS |= {"Node": "/api/v1/nodes", "Pod": PODS, "ReplicaSet": "/apis/apps/v1/namespaces/default/replicasets"}
PATHS["CustomResourceDefinition"] = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
PATHS["ValidatingAdmissionPolicy"] = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"
PATHS["ValidatingAdmissionPolicyBinding"] = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings"
PATHS["DeviceClass"] = "/apis/resource.k8s.io/v1/deviceclasses"
PATHS["ResourceSlice"] = "/apis/resource.k8s.io/v1/resourceslices"
PATHS["ResourceClaim"] = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
RUNNING = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
FIRST_POD_IP = IPv4Address("10.244.0.1")  # only written into objects


def missing_binaries() -> list[str]:
    """Those that are not on PATH."""
    return [name for name in BINARIES if not shutil.which(name)]


def run(
    nodes: list[Object], objects: list[Object], updates: Sequence[Object] = (), extensions: Sequence[Object] = (), with_start: bool = False
) -> Object:
    """The CPU time of the four processes to install ``extensions``, make Deployments and Services available, and roll out ``updates``."""
    with ExitStack() as stack:
        plane = ControlPlane(stack)
        for node in nodes:
            plane.call("POST", PATHS["Node"], node)
        plane.start_clients()
        if not with_start:
            time.sleep(5)  # their first reconciliations are no part of the workload
        count = pod_count(objects)
        before = [0 if with_start else cpu_seconds(process.pid) for process in plane.processes]
        if extensions:
            plane.install(extensions)
        for obj in objects:
            plane.call("POST", PATHS[obj["kind"]], obj)
        plane.play_kubelets(count, 0)
        plane.wait(lambda: is_rolled_out(objects, plane.items(DEPLOYMENTS), plane.items(SLICES)))
        if updates:
            for deployment in updates:
                plane.call("PUT", f"{DEPLOYMENTS}/{deployment['metadata']['name']}", deployment)
            plane.play_kubelets(2 * count, count)
            plane.wait(lambda: is_rolled_out(objects, plane.items(DEPLOYMENTS), plane.items(SLICES)))
        seconds = [cpu_seconds(process.pid) - start for process, start in zip(plane.processes, before, strict=True)]
        versions = [subprocess.check_output([name, "--version"], text=True).splitlines()[0] for name in BINARIES[:2]]
        return {
            "pods": count,
            "seconds": sum(seconds),
            "seconds_by_process": dict(zip(BINARIES, seconds, strict=True)),
            "peak_memory_bytes": sum(peak_memory_bytes(process.pid) for process in plane.processes),
            "versions": ", ".join(versions),
        }


class StatusError(OSError):
    """The apiserver has refused a request."""

    def __init__(self, request: str, code: int, body: str) -> None:
        super().__init__(f"{request}: {body}")
        self.code = code
        self.message: str = json.loads(body)["message"] if body.startswith("{") else body


class ControlPlane:
    """Starts etcd and the apiserver in a temporary folder. All processes end with ``stack``."""

    def __init__(self, stack: ExitStack, apiserver_flags: str = "") -> None:
        self._stack, self._folder = stack, Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._token = secrets.token_hex()
        self._headers = {"Authorization": f"Bearer {self._token}"}
        self._connection: HTTPSConnection | None = None
        self._started: set[str] = set()  # names of Pods
        self._ended: set[str] = set()
        self.processes: list[subprocess.Popen[bytes]] = []
        self._port, *ports = _free_ports(3)
        client, peer = (f"http://{LOOPBACK}:{port}" for port in ports)
        (self._folder / "tokens.csv").write_text(f"{self._token},bench,bench,system:masters\n")
        (self._folder / "signing.key").write_bytes(_private_key())
        self._start(
            f"etcd --unsafe-no-fsync --listen-client-urls={client} --advertise-client-urls={client} --listen-peer-urls={peer} "
            f"--initial-advertise-peer-urls={peer} --initial-cluster=default={peer}"
        )
        self.wait(lambda: "ready to serve client requests" in self.log("etcd"))  # it has bound its ports
        self._start(
            f"kube-apiserver --etcd-servers={client} --bind-address={LOOPBACK} --advertise-address={LOOPBACK} --secure-port={self._port} "
            "--cert-dir=. --token-auth-file=tokens.csv --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/16 "
            "--service-account-issuer=bench --service-account-key-file=signing.key --service-account-signing-key-file=signing.key "
            f"--disable-admission-plugins=TaintNodesByCondition {apiserver_flags}"
        )
        self.wait(lambda: "Serving securely on" in self.log("kube-apiserver"))
        self.wait(lambda: self.call("GET", "/api/v1/namespaces/default"))

    def start_clients(self) -> None:
        """Start the controller manager and the scheduler, and wait until the controllers are at work."""
        self.start_client("kube-controller-manager", "--controllers=*,-nodelifecycle,-ttl --flex-volume-plugin-dir=flex")
        self.start_client("kube-scheduler")
        self.wait(lambda: self.call("GET", "/api/v1/namespaces/default/serviceaccounts/default"))

    def start_client(self, name: str, flags: str = "") -> None:
        """Start a program that connects to the apiserver, and does not listen itself."""
        cluster = {"server": f"https://{LOOPBACK}:{self._port}", "certificate-authority": "apiserver.crt"}
        entries = {"cluster": cluster, "user": {"token": self._token}, "context": {"cluster": "bench", "user": "bench"}}
        config = {f"{key}s": [{"name": "bench", key: value}] for key, value in entries.items()}
        (self._folder / f"{name}.conf").write_text(json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": "bench", **config}))
        connection_flags = f"--kubeconfig={name}.conf --kube-api-qps=5000 --kube-api-burst=5000"
        self._start(f"{name} {connection_flags} --leader-elect=false --secure-port=0 {flags}")

    def start_scheduler(self, config: Object) -> Callable[[], str]:
        """Start kube-scheduler with a KubeSchedulerConfiguration, and return a function that reads its metrics."""
        (port,) = _free_ports(1)
        connection = {"kubeconfig": "kube-scheduler.conf", "qps": 5000, "burst": 5000}  # beside --config, the flags for these are ignored
        (self._folder / "scheduler.json").write_text(json.dumps(config | {"clientConnection": connection}))
        serving = f"--bind-address={LOOPBACK} --secure-port={port} --cert-dir=. --authorization-always-allow-paths=/metrics"
        self.start_client("kube-scheduler", f"--config=scheduler.json {serving}")
        self.wait(lambda: "Serving securely on" in self.log("kube-scheduler"))
        context = ssl.create_default_context(cafile=self._folder / "kube-scheduler.crt")

        def read_metrics() -> str:
            with closing(HTTPSConnection(LOOPBACK, port, timeout=TIMEOUT_SECONDS, context=context)) as scheduler:
                scheduler.request("GET", "/metrics")
                return scheduler.getresponse().read().decode()

        return read_metrics

    def log(self, name: str) -> str:
        """What a program has printed so far."""
        return (self._folder / f"{name}.log").read_text()

    def wait_until_started(self) -> None:
        """Wait until the apiserver has done the work of its start."""
        self.wait(lambda: self.call("GET", "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/global-default"))
        time.sleep(5)

    def install(self, extensions: Sequence[Object]) -> None:
        """Create definitions and the ``replica_policy``, and wait until the apiserver enforces that."""
        for obj in extensions:
            self.call("POST", PATHS[obj["kind"]], obj)

        def is_enforced() -> bool:
            try:
                self.call("POST", f"{DEPLOYMENTS}?dryRun=All", too_large_deployment())
            except OSError as error:
                return "denied request" in str(error)
            return False

        self.wait(is_enforced)

    def _start(self, command: str) -> None:
        arguments = command.split()
        with (self._folder / f"{arguments[0]}.log").open("wb") as log:
            process = self._stack.enter_context(subprocess.Popen(arguments, cwd=self._folder, stdout=log, stderr=log))
        self._stack.callback(process.kill)
        self.processes.append(process)

    def _connect(self) -> HTTPSConnection:
        context = ssl.create_default_context(cafile=self._folder / "apiserver.crt")
        connection = HTTPSConnection(LOOPBACK, self._port, timeout=TIMEOUT_SECONDS, context=context)
        connection.connect()
        return connection

    def call(self, method: str, path: str, body: Object | None = None, content_type: str = "") -> Object:
        """Send a request. Raises OSError unless it succeeds."""
        self._connection = self._connection or self._stack.enter_context(closing(self._connect()))
        content_type = content_type or ("application/strategic-merge-patch+json" if method == "PATCH" else "application/json")
        self._connection.request(method, path, body and json.dumps(body), self._headers | {"Content-Type": content_type})
        response = self._connection.getresponse()
        if response.status >= 300:
            raise StatusError(f"{method} {path}", response.status, response.read().decode())
        return json.load(response)

    def items(self, path: str) -> list[Object]:
        """List objects."""
        return self.call("GET", path)["items"]

    def watch(self, path: str, query: str) -> Iterator[Object]:
        """Yield the events of one watch, which has its own connection."""
        with closing(self._connect()) as connection:
            connection.request("GET", f"{path}?watch=1&{query}", headers=self._headers)
            yield from map(json.loads, connection.getresponse())

    def play_kubelets(self, start_count: int, end_count: int) -> None:
        """Start bound Pods and end terminating ones, until so many have started and ended in all."""
        while len(self._started) < start_count or len(self._ended) < end_count:  # the apiserver may end a slow watch
            for event in self.watch(PODS, "resourceVersion=0&fieldSelector=spec.nodeName!%3D"):
                if event["type"] in ("ADDED", "MODIFIED"):
                    self._sync_pod(event["object"]["metadata"])
                if len(self._started) >= start_count and len(self._ended) >= end_count:
                    break

    def _sync_pod(self, metadata: Object) -> None:
        name = metadata["name"]
        if name not in self._started:
            address = str(FIRST_POD_IP + len(self._started))
            self.call("PATCH", f"{PODS}/{name}/status", {"status": RUNNING | {"podIP": address, "podIPs": [{"ip": address}]}})
            self._started.add(name)
        if "deletionTimestamp" in metadata and name not in self._ended:
            self.call("DELETE", f"{PODS}/{name}", {"gracePeriodSeconds": 0})
            self._ended.add(name)

    def check_processes(self) -> None:
        """Raise RuntimeError if a process has ended."""
        for process in self.processes:
            if process.poll() is not None:
                name = process.args[0]
                raise RuntimeError(f"{name} ended:\n{self.log(name)[-2000:]}")

    def wait(self, holds: Callable[[], object]) -> None:
        """Poll once a second. Raises RuntimeError when a process ends or the time is up."""
        for _ in range(TIMEOUT_SECONDS):
            self.check_processes()
            with suppress(OSError):
                if holds():
                    return
            time.sleep(1)
        raise RuntimeError(f"the control plane did not get ready in {TIMEOUT_SECONDS} s")


def _free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((LOOPBACK, 0))).getsockname()[1] for _ in range(count)]


def _private_key() -> bytes:
    from cryptography.hazmat.primitives.asymmetric import rsa  # a baseline interpreter may lack it
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    return rsa.generate_private_key(65537, 2048).private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
