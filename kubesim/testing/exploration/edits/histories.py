"""List the histories that ``explore --edits`` tries. The end state should depend on the final inputs, and not on how they came about.

A *history* varies what happens to one input:

- ``CREATED_LAST``: it is created after all others, once the operator has reacted to those.
- ``RECREATED``: it is deleted, and created again.
- ``DELETED_FIRST``: it is deleted before the samples. It may be their Namespace.
- ``LONG_NAME``: a sample has the longest name that its definition allows, up to 63 characters.
"""

from collections.abc import Iterator
from typing import NamedTuple

from kubesim.api import meta
from kubesim.kubelet.models.behaviors import RESOURCE as BEHAVIORS
from kubesim.testing.exploration.edits.samples import Input, Samples
from kubesim.testing.exploration.run import Run
from kubesim.testing.search.plan import CREATED_LAST, DELETED_FIRST, LONG_NAME, RECREATED, Injection
from kubesim.types import Object

# These set up the cluster itself. Most affect only the objects that are created after them, so their history matters with any operator.
SETUP_KINDS = frozenset((
    "CustomResourceDefinition", "APIService", "Node", "PersistentVolume", "CSIDriver", "LimitRange", "ResourceQuota",
    "StorageClass", "PriorityClass", "IngressClass", "RuntimeClass",
))  # fmt: skip
ADMISSION_GROUP = "admissionregistration.k8s.io"


class History(NamedTuple):
    """One of the module's kinds of history, and the input that it varies."""

    kind: str  # such as CREATED_LAST
    subject: Input

    @property
    def injection(self) -> Injection:
        """The history in the form of a fault, by which the search names and replays it. The field ``resource`` carries the namespace."""
        _, namespace, _ = self.subject.key
        return Injection(self.kind, self.subject.name, resource="" if namespace == "default" else namespace)


def histories_of(samples: Samples, run: Run) -> Iterator[History]:
    """Yield the histories of a scenario. ``run`` is its run without faults."""
    used_namespaces = {meta.namespace_of(each.creation.obj) for each in samples.applied}
    has_finalizers = any(meta.finalizers_of(write.obj) for write in run.trace.writes)  # without one, no deletion can get stuck
    for subject in _variable_inputs(samples, run):
        others = [each for each in samples.applied if each is not subject]
        contains_inputs = subject.creation.resource == "namespaces" and meta.name_of(subject.creation.obj) in used_namespaces
        # A Namespace has to exist before the inputs in it, and its deletion would take them along.
        if not contains_inputs:
            # Only if the scenario does not already create it last, in a step of its own.
            if any(each.creation.step >= subject.creation.step and not is_setup(each) for each in others):
                yield History(CREATED_LAST, subject)
            yield History(RECREATED, subject)
        if has_finalizers and any(each is not subject for each in samples.custom):
            yield History(DELETED_FIRST, subject)
    # The first sample of each kind stands for the others.
    for sample, *_ in samples.by_resource.values():
        yield History(LONG_NAME, sample)


def is_setup(each: Input) -> bool:
    """Whether an input configures the cluster itself, as a CRD, a webhook or a Behavior does."""
    resource = each.creation.resource
    return each.kind in SETUP_KINDS or resource == BEHAVIORS or resource.endswith(ADMISSION_GROUP)


def _variable_inputs(samples: Samples, run: Run) -> list[Input]:
    """Return the inputs whose history may be varied.

    That leaves out the cluster's setup, and what an operator needs in order to run: its ServiceAccount, with its Namespace, bindings
    and roles.
    """
    # The kind, namespace and name of each of the operators' own objects.
    own = {("ServiceAccount", namespace, name) for namespace, name in run.operator_accounts}
    own |= {("Namespace", "", namespace) for namespace, _ in run.operator_accounts}
    for binding in (each.creation.obj for each in samples.applied if each.kind in ("RoleBinding", "ClusterRoleBinding")):
        if not run.operator_accounts.isdisjoint(_accounts_in(binding)):
            namespace = meta.namespace_of(binding)
            role = binding["roleRef"]
            own.add((binding["kind"], namespace, meta.name_of(binding)))
            own.add((role["kind"], namespace if role["kind"] == "Role" else "", role["name"]))
    return [each for each in samples.applied if not is_setup(each) and (each.kind, *each.key[1:]) not in own]


def _accounts_in(binding: Object) -> Iterator[tuple[str, str]]:
    """Yield the namespace and the name of each ServiceAccount that a binding names."""
    for subject in binding.get("subjects") or ():
        if subject["kind"] == "ServiceAccount":
            yield subject.get("namespace") or meta.namespace_of(binding), subject["name"]
