"""Dump a cluster through the user's kubectl. Only ``kubectl get`` is ever run."""

import os
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryFile

from kubesim.api.kinds import KINDS
from kubesim.snapshot import SnapshotError, saved
from kubesim.snapshot.parsing import documents
from kubesim.snapshot.redaction import redact
from kubesim.types import Object

# What changes most often comes last, so that Pods and their owners are read close together.
RESOURCES = (
    "namespaces", "customresourcedefinitions.apiextensions.k8s.io", "priorityclasses.scheduling.k8s.io", "runtimeclasses.node.k8s.io",
    "mutatingwebhookconfigurations.admissionregistration.k8s.io", "validatingwebhookconfigurations.admissionregistration.k8s.io",
    "serviceaccounts", "configmaps", "limitranges", "resourcequotas", "servicecidrs.networking.k8s.io", "services",
    "networkpolicies.networking.k8s.io", "storageclasses.storage.k8s.io", "csidrivers.storage.k8s.io", "csinodes.storage.k8s.io",
    "csistoragecapacities.storage.k8s.io", "persistentvolumes", "persistentvolumeclaims", "volumeattachments.storage.k8s.io",
    "deviceclasses.resource.k8s.io", "resourceslices.resource.k8s.io", "resourceclaimtemplates.resource.k8s.io",
    "resourceclaims.resource.k8s.io", "horizontalpodautoscalers.autoscaling", "poddisruptionbudgets.policy", "cronjobs.batch",
    "replicationcontrollers", "controllerrevisions.apps", "daemonsets.apps", "statefulsets.apps", "deployments.apps", "replicasets.apps",
    "jobs.batch", "pods", "nodes", "leases.coordination.k8s.io",
)  # fmt: skip
OPTIONAL = ("nodepools.karpenter.sh",)  # custom resources that a simulation reads
REQUEST_TIMEOUT = "2m"
FORBIDDEN, UNSERVED = "(Forbidden)", "doesn't have a resource type"
ERROR_LINES_MAX = 12
MESSAGE_BYTES_MAX = 1 << 16
Notify = Callable[[str], object]


class Dumper:
    """One dump. ``command`` is kubectl with its global flags; ``counts`` (by kind) and ``warnings`` fill as it is written."""

    def __init__(self, command: Sequence[str], keep_values: bool, progress: Notify, on_message: Notify = lambda line: None) -> None:
        self._command = command
        self._keep_values = keep_values
        self._progress = progress
        self._on_message = on_message
        self._shown: set[str] = set()
        self._more: Sequence[str] = ()
        self._kinds: list[str] = []
        self.counts: Counter[str] = Counter()
        self.warnings: list[str] = []

    def write(self, path: str | Path, more: Sequence[str] = ()) -> None:
        """Dump the usual resources and ``more``. Raises SnapshotError, and then leaves an existing file as it was."""
        self._more = more
        header = {"type": saved.DUMP, "kinds": self._kinds, "warnings": self.warnings}
        saved.write_list(path, self._objects(list(dict.fromkeys((*more, *OPTIONAL, *RESOURCES)))), header)

    def _objects(self, resources: Sequence[str]) -> Iterator[Object]:
        for number, resource in enumerate(resources, 1):
            self._progress(f"reading {resource} ({number} of {len(resources)})")
            for document in documents(self._get(resource), f"kubectl get {resource}"):
                for obj in document.get("items") or ():
                    redact(obj, self._keep_values)
                    self.counts[obj["kind"]] += 1
                    yield obj
        if not self.counts:
            raise SnapshotError("kubectl cannot list any resource across namespaces; expected a context with read access to the cluster")
        if not self.counts["Node"]:
            raise SnapshotError("kubectl lists no Nodes, and no command can use a dump without them; expected read access to nodes")

    def _get(self, resource: str) -> bytes:
        # With --request-timeout, kubectl ignores its in-cluster configuration.
        timeout = [] if "KUBERNETES_SERVICE_HOST" in os.environ else [f"--request-timeout={REQUEST_TIMEOUT}"]
        status, output, lines = self._run([*self._command, "get", "--all-namespaces", "--output=json", *timeout, "--", resource])
        if status and any(FORBIDDEN in line for line in lines):
            if resource not in OPTIONAL:
                self.warnings.append(f"listing {resource} was forbidden, so the dump lacks them")
            return b""
        is_unserved = resource in (*RESOURCES, *OPTIONAL) and any(UNSERVED in line for line in lines)  # as in an older cluster
        if status and not is_unserved:
            cause = "\n".join(list(dict.fromkeys(lines))[-ERROR_LINES_MAX:]) or f"exit status {status}"
            raise SnapshotError(f"kubectl get {resource} failed: {cause}")
        if is_unserved and resource in self._more:
            self.warnings.append(f"the cluster does not serve {resource}")
        if resource in RESOURCES:
            self._kinds.append(KINDS.by_resource(resource).kind)
        return output

    def _run(self, command: Sequence[str]) -> tuple[int, bytes, list[str]]:
        """Return kubectl's exit status, output and messages. Messages are also passed on at once: one may ask the user to sign in."""
        lines = []
        with TemporaryFile() as output:
            try:
                process = subprocess.Popen(command, stdout=output, stderr=subprocess.PIPE)
            except OSError as error:
                raise SnapshotError(f"{command[0]} cannot be run: {error.strerror}; install kubectl, or name it with --kubectl") from None
            with process:
                # not by line: a prompt has no newline
                while process.stderr and (chunk := os.read(process.stderr.fileno(), MESSAGE_BYTES_MAX)):
                    lines += [line for line in chunk.decode(errors="replace").splitlines() if line.strip()]
                    self._pass_on(chunk.decode(errors="replace"))
            output.seek(0)
            return process.returncode, output.read(), lines

    def _pass_on(self, text: str) -> None:
        for line in text.splitlines():
            if line.strip() and FORBIDDEN not in line and UNSERVED not in line and line not in self._shown:
                self._shown.add(line)
                self._on_message(line)
