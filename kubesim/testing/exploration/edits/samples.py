"""Find the objects that ``explore --edits`` can edit, and the edits that the user's scenario (test function) makes itself."""

from typing import NamedTuple

from kubesim.api import meta
from kubesim.api.field_paths import flatten
from kubesim.kubelet.models.behaviors import RESOURCE as BEHAVIORS
from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.state import defined_resources
from kubesim.testing.exploration.trace import Write, display_name
from kubesim.types import Object
from kubesim.workload.manifests import Item

NOT_BODY = ("apiVersion", "kind", "metadata", "status")
EDIT_VERBS = ("patch", "update")
OWN_EDITS_MAX = 10  # each costs two runs


class Input(NamedTuple):
    """An object as the scenario first applies it, and the write that has created it."""

    item: Item
    creation: Write

    @property
    def kind(self) -> str:
        """Its kind."""
        return str(self.creation.obj["kind"])

    @property
    def name(self) -> str:
        """``Kind/name``."""
        return f"{self.kind}/{meta.name_of(self.creation.obj)}"

    @property
    def display_name(self) -> str:
        """Its name in a ``Difference``."""
        return display_name(self.creation.obj)

    @property
    def key(self) -> tuple[str, str, str]:
        """Its resource, namespace and name."""
        return self.creation.resource, meta.namespace_of(self.creation.obj), meta.name_of(self.creation.obj)

    @property
    def body(self) -> Object:
        """Its body as the scenario gives it, without defaults."""
        return body_of(self.item.object)

    def matches(self, item: Item) -> bool:
        """Whether an object of a manifest is a version of this one."""
        _, namespace, name = self.key
        if item.object["kind"] != self.kind or meta.name_of(item.object) != name:
            return False
        # A cluster-scoped sample has no namespace to compare, and a manifest without a namespace means the default one.
        return namespace in ("", meta.namespace_of(item.object) or "default")

    def with_body(self, body: Object) -> Object:
        return {key: value for key, value in self.item.object.items() if key in NOT_BODY} | body


class Edit(NamedTuple):
    """A change of a sample's body. ``field`` is the path of what differs; an empty one stands for the sample's deletion."""

    sample: Input
    field: str
    before: Object
    after: Object
    is_omission: bool = False  # it only removes a field that the schema lists as optional

    @property
    def is_deletion(self) -> bool:
        """Whether the sample is deleted, and not changed."""
        return not self.field

    def reversed(self) -> "Edit":
        """Return the edit that undoes this one."""
        return self._replace(before=self.after, after=self.before, is_omission=False)


class Samples:
    """What the run without faults shows of the scenario's objects.

    Attributes:
        steps: How many steps of the scenario build the cluster: up to its last creation, or start of an operator, before it first changes
            or deletes a custom resource.
        applied: What those steps apply.
        custom: The custom resources among them.
        by_resource: The same by their resource.
        own_edits: The scenario's later changes of a body.
        late_uids: Those of the custom resources that the scenario creates only after these steps, and then edits.

    With ``uid``, only the changes of that custom resource count.
    """

    def __init__(self, run: Run, uid: str = "") -> None:
        writes = run.trace.scenario_writes
        created_resources = {each.resource for each in writes if each.verb == "create"}
        # The search needs a sample. For an operator of built-in kinds, a Behavior has always been enough to get its histories checked.
        custom_resources = defined_resources(run.state()) & created_resources or {BEHAVIORS}
        custom_uids = {each.uid for each in writes if each.verb == "create" and each.resource in custom_resources}
        # The cluster is being built until the first step that changes or deletes a custom resource.
        changes = [each for each in writes if each.verb != "create" and each.uid in custom_uids and uid in ("", each.uid)]
        first_change_step = min((each.step for each in changes), default=run.trace.step)
        creations = [each for each in writes if each.verb == "create" and each.step < first_change_step]
        operator_start_steps = [step for step in run.trace.first_steps.values() if step < first_change_step]
        self.steps = 1 + max([0, *operator_start_steps, *(each.step for each in creations)])
        self.applied = _inputs_of(creations, run.applied) if operator_start_steps else []  # there is no sample without an operator
        self.custom = [each for each in self.applied if each.creation.uid in custom_uids]
        self.by_resource: dict[str, list[Input]] = {}
        for sample in self.custom:
            self.by_resource.setdefault(sample.creation.resource, []).append(sample)
        self.own_edits = [edit for sample in self.custom for edit in _edits_of(sample, changes)][:OWN_EDITS_MAX]
        early_uids = {each.uid for each in creations}
        self.late_uids = list(dict.fromkeys(each.uid for each in changes if each.verb in EDIT_VERBS and each.uid not in early_uids))


def body_of(obj: Object) -> Object:
    """Return the part of an object that an edit may change."""
    return {key: value for key, value in obj.items() if key not in NOT_BODY}


def _inputs_of(creations: list[Write], items: list[Item]) -> list[Input]:
    """Pair each creation with the first manifest item that describes its object. A creation without one is left out."""
    inputs = []
    for creation in creations:
        for item in items:
            candidate = Input(item, creation)
            if candidate.matches(item):
                inputs.append(candidate)
                break
    return inputs


def _edits_of(sample: Input, writes: list[Write]) -> list[Edit]:
    """Return an edit for each write with which the scenario has changed a sample's body."""
    edits = []
    before = body_of(sample.creation.obj)
    for write in writes:
        if write.uid == sample.creation.uid and write.verb in EDIT_VERBS:
            after = body_of(write.obj)
            # These are the (path, value) pairs that only one of the two bodies has. The edit is named after the first of their paths.
            if changed := {*flatten(before)} ^ {*flatten(after)}:
                edits.append(Edit(sample, min(path for path, _ in changed), before, after))
            before = after
    return edits
