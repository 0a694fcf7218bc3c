"""Dump a cluster through the user's kubectl. Only ``kubectl get`` is ever run."""

import subprocess
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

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
REQUEST_TIMEOUT = "2m"


class Dumper:
    """One dump. ``command`` is kubectl with its global flags; ``counts`` (by kind) and ``warnings`` fill as it is written."""

    def __init__(self, command: Sequence[str], keep_values: bool, progress: Callable[[str], object]) -> None:
        self._command = command
        self._keep_values = keep_values
        self._progress = progress
        self._kinds: list[str] = []
        self.counts: Counter[str] = Counter()
        self.warnings: list[str] = []

    def write(self, path: str | Path, more: Sequence[str] = ()) -> None:
        """Dump the usual resources and ``more``. Raises SnapshotError, and then leaves an existing file as it was."""
        header = {"type": saved.DUMP, "kinds": self._kinds, "warnings": self.warnings}
        saved.write_list(path, self._objects(list(dict.fromkeys((*more, *RESOURCES)))), header)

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

    def _get(self, resource: str) -> bytes:
        command = [*self._command, "get", "--all-namespaces", "--output=json", f"--request-timeout={REQUEST_TIMEOUT}", "--", resource]
        try:
            done = subprocess.run(command, capture_output=True, check=False)
        except OSError as error:
            raise SnapshotError(f"{command[0]} cannot be run: {error.strerror}; install kubectl, or name it with --kubectl") from None
        complaint = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        if done.returncode and "(Forbidden)" in complaint:
            self.warnings.append(f"listing {resource} was forbidden, so the dump lacks them")
            return b""
        is_unserved = resource in RESOURCES and "doesn't have a resource type" in complaint  # an older cluster
        if done.returncode and not is_unserved:
            raise SnapshotError(f"kubectl get {resource} failed: {complaint}")
        if resource in RESOURCES:
            self._kinds.append(KINDS.by_resource(resource).kind)
        return done.stdout
