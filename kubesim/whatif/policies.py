"""Check the manifests of a what-if question against the ValidatingAdmissionPolicies of a dump.

A loaded dump has no policy bindings, because a policy may read what a simulation lacks: real users, parameter objects, and the values that
``kubesim snapshot`` has redacted. But the manifests are as the real cluster would get them. So a policy that needs neither a user nor a
parameter is enforced on the manifests' objects and their Pods. ``outsiders.py`` deals with all other policies and requests.

The apiserver evaluates such a policy on every request that it matches, and then asks ``_waives`` whether to drop a denial.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING

from kubesim.api.meta import controller_of, labels_of, name_of, with_metadata
from kubesim.apiserver.dynamic.dispatcher import VALIDATING_POLICIES
from kubesim.apiserver.dynamic.matching import matched_version
from kubesim.apiserver.dynamic.operation import CREATE, UPDATE, Operation
from kubesim.apiserver.server import ApiServer
from kubesim.cluster.cluster import Cluster
from kubesim.snapshot.model import Snapshot
from kubesim.types import Object
from kubesim.whatif.admitters import STRING_LITERAL, Admitter, policies_of, webhooks_of
from kubesim.whatif.demand import STAND_IN_LABEL, stand_in_name, workload_key
from kubesim.whatif.pods import workload_of
from kubesim.workload.manifests import Manifest

if TYPE_CHECKING:  # it imports CEL
    from kubesim.apiserver.dynamic.invocations import Invocation

BINDING = "ValidatingAdmissionPolicyBinding"
NEEDS_USER = re.compile(r"(?<![\w.])authorizer\b|\buserInfo\b")
READS_REDACTED = re.compile(r"\b(namespaceObject|oldObject)\b[\w.?\[\]]*\b(annotations|env|args|command|data)\b")
REVISION_LABELS = ("pod-template-hash", "controller-revision-hash")


class DumpedPolicies:
    """Enforces a dump's policies on a manifest from now on, except for those that ``trust`` names. Create it before applying anything.

    Attributes:
        unchecked: The policies whose denial is in doubt and so was not enforced, each with a sentence about it.
    """

    def __init__(self, cluster: Cluster, manifest: Manifest, trust: str | Collection[str]) -> None:
        self._cluster = cluster
        self._snapshot = cluster.config.snapshot or Snapshot("")
        self.unchecked: dict[str, str] = {}
        objects = [item.object for item in manifest.items]
        self._keys = set(map(workload_key, objects))
        self._stand_ins = set(map(stand_in_name, objects))  # the ReplicaSets that may stand for custom workloads
        dumped = self._snapshot.external_admission if objects else []
        self._mutators = list(_mutators([*dumped, *objects], self._snapshot))
        trusted = {trust} if isinstance(trust, str) else set(trust)
        # A binding of the manifest is applied, and replaces the dumped one.
        bindings = [each for each in dumped if each["kind"] == BINDING and workload_key(each) not in self._keys]
        self._policies: dict[str, Admitter] = {}  # by the name of the binding
        for policy in policies_of(bindings, self._snapshot):
            stored = self._snapshot.get(VALIDATING_POLICIES, "", policy.object_name)
            is_enforceable = stored and not stored["spec"].get("paramKind") and not _reads(stored, NEEDS_USER)
            if is_enforceable and policy.trust_names.isdisjoint(trusted):
                self._policies[name_of(policy.source)] = policy
        if self._policies:
            assert isinstance(cluster.apiserver, ApiServer), "a dump's control plane runs in one process"
            admission = cluster.apiserver.dynamic
            admission.unstored_bindings = [each.source for each in self._policies.values()]
            admission.waives = self._waives
            admission.mark_stale()

    def checks(self, cluster: Cluster, binding: Object, pod: Object) -> bool:
        """Whether a binding is enforced on a new Pod. ``cluster`` has the Pod, and may be a restarted copy of the original one."""
        return self._policy_of(binding) is not None and self._is_of_manifest(cluster, pod)

    def _policy_of(self, binding: Object | None) -> Admitter | None:
        """Return the policy of an enforced binding of the dump. None for any other binding, even one of the same name."""
        policy = self._policies.get(name_of(binding)) if binding else None
        return policy if policy and policy.source is binding else None

    def _is_of_manifest(self, cluster: Cluster, obj: Object) -> bool:
        """Whether an object is in the manifest, or is made from one of its templates."""
        if obj["kind"] not in ("Pod", "ReplicaSet", "Job"):
            return workload_key(obj) in self._keys
        if obj["kind"] == "Pod":
            if _revision_of(obj) in self._snapshot.derived(_dumped_revisions):  # it replaces a dumped Pod, whose values may be redacted
                return False
            if labels_of(obj).get(STAND_IN_LABEL) in self._stand_ins:
                return True
        return workload_key(obj) in self._keys or workload_of(cluster, obj) in self._keys

    def _waives(self, operation: Operation, invocation: Invocation, message: str) -> bool:
        """Whether to drop a denial, because it is not about the manifest or is in doubt."""
        policy = self._policy_of(invocation.binding)
        if policy is None:  # a binding that is stored in the cluster applies as usual
            return False
        if operation.subresource or operation.operation not in (CREATE, UPDATE):
            return True
        obj = with_metadata({**operation.obj, "kind": operation.resource.kind.kind}, namespace=operation.namespace)
        # The manifest's own objects are checked at each write, and those that are made from them only at their creation.
        is_given = workload_key(obj) in self._keys
        if not is_given and (operation.operation == UPDATE or not self._is_of_manifest(self._cluster, obj)):
            return True
        doubt = self._doubt(operation, invocation, message)
        if doubt:
            subject = workload_of(self._cluster, obj).removeprefix("/")
            self.unchecked.setdefault(policy.name, f"it denies {subject} ({message}), but {doubt}; {policy.how_to_trust}")
        return bool(doubt)

    def _doubt(self, operation: Operation, invocation: Invocation, message: str) -> str:
        """Return why the real cluster might not deny a request, or ""."""
        from kubesim.apiserver.dynamic.expressions import COMPILATION_FAILED

        if COMPILATION_FAILED in message:  # the real apiserver has accepted the expression
            return "kubesim cannot evaluate it"
        if _reads(invocation.policy.obj, READS_REDACTED):
            return "it reads dumped values, which may be redacted"
        versions = [operation.request_version, invocation.version]
        get_namespace = partial(self._cluster.apiserver.peek, "namespaces", "")
        for name, criteria in self._mutators:
            if all(matched_version(each, operation, versions, get_namespace) for each in criteria):
                return f"the {name} may change it first"
        return ""


def _mutators(sources: Sequence[Object], snapshot: Snapshot) -> Iterator[tuple[str, list[Object]]]:
    """Yield the name of each mutating webhook and policy that is not simulated, with the criteria that a request must all match."""
    for webhook in webhooks_of([each for each in sources if each["kind"] == "MutatingWebhookConfiguration"]):
        if rules := webhook.hook.get("rules"):
            yield webhook.name, [{**webhook.hook, "resourceRules": rules}]
    for policy in policies_of([each for each in snapshot.external_admission if each["kind"].startswith("Mutating")], snapshot):
        yield policy.name, [policy.constraints, policy.source["spec"].get("matchResources") or {}]


def _reads(policy: Object, pattern: re.Pattern[str]) -> bool:
    """Whether a pattern occurs, outside of string literals, in an expression that decides a policy's verdict."""
    parts = (part for field in ("matchConditions", "variables", "validations") for part in policy["spec"].get(field) or ())
    return any(pattern.search(STRING_LITERAL.sub("", part.get("expression", ""))) for part in parts)


def _revision_of(pod: Object) -> tuple[str | None, ...]:
    """Return what is equal for the Pods that one controller makes from one template."""
    controller = controller_of(pod) or pod["metadata"]
    return controller.get("uid"), *map(labels_of(pod).get, REVISION_LABELS)


def _dumped_revisions(snapshot: Snapshot) -> set[tuple[str | None, ...]]:
    return set(map(_revision_of, snapshot.all("pods")))
