"""The ControllerRevisions of StatefulSets and DaemonSets."""

from kubesim.api import meta
from kubesim.testing.invariants import rules
from kubesim.testing.invariants.contract import Checks, Problems
from kubesim.testing.invariants.state import DAEMON_SETS, REVISIONS, STATEFUL_SETS, State, Unknown
from kubesim.testing.invariants.terms import describe, field, is_same_template
from kubesim.types import Object

stateful_sets = Checks("statefulset-controller", STATEFUL_SETS)
daemon_sets = Checks("daemonset-controller", DAEMON_SETS)
HASH = "controller-revision-hash"


def hash_of(pod: Object) -> str:
    """Return the label by which a Pod names its revision."""
    return meta.labels_of(pod).get(HASH, "")


def _label_for(owner: Object, revision: Object) -> str:
    return meta.name_of(revision) if owner["kind"] == "StatefulSet" else hash_of(revision)


def _newest(state: State, owner: Object) -> Object | None:
    def age(revision: Object) -> tuple[int, str, str]:
        return revision["revision"], revision["metadata"]["creationTimestamp"], meta.name_of(revision)

    return max(state.children(owner, REVISIONS), key=age, default=None)


def newest_hash(state: State, owner: Object) -> str:
    """Return the ``hash_of`` of an up-to-date Pod."""
    newest = _newest(state, owner)
    if newest is None:
        raise Unknown
    return _label_for(owner, newest)


def template_of(revision: Object | None) -> Object:
    template = field(revision, "data", "spec", "template")
    if template is None:
        raise Unknown
    return template


def _unused(state: State, owner: Object) -> list[Object]:
    used = {newest_hash(state, owner), field(owner, "status", "currentRevision"), *map(hash_of, state.children(owner))}
    return [each for each in state.children(owner, REVISIONS) if _label_for(owner, each) not in used]


@stateful_sets.final(rules.HISTORY)
@daemon_sets.final(rules.HISTORY)
def _keeps_its_history(state: State, owner: Object) -> Problems:
    """The template is the newest revision, and the unused revisions are within ``revisionHistoryLimit``."""
    if meta.is_terminating(owner):
        return
    if (name := field(owner, "status", "updateRevision")) and state.get(REVISIONS, name, owner) is None:
        return  # as upstream, the deletion of a revision does not wake a StatefulSet
    newest = _newest(state, owner)
    if newest is None or not is_same_template(template_of(newest), owner["spec"]["template"]):
        yield "has a template that is not its newest revision"
    elif 0 <= owner["spec"]["revisionHistoryLimit"] < sum(not meta.is_terminating(each) for each in _unused(state, owner)):
        yield "keeps more unused revisions than revisionHistoryLimit"


@stateful_sets.at_child(rules.HISTORY, "create", resource=REVISIONS)
@daemon_sets.at_child(rules.HISTORY, "create", resource=REVISIONS)
def _creates_one_revision_for_a_template(state: State, owner: Object, revision: Object) -> Problems:
    """A new revision has a new template and the highest number."""
    for each in state.children(owner, REVISIONS):
        if each["revision"] >= revision["revision"] or each.get("data") == revision["data"]:
            yield f"is not newer than {describe(each)}"


@stateful_sets.at_child(rules.HISTORY, "delete", resource=REVISIONS)
@daemon_sets.at_child(rules.HISTORY, "delete", resource=REVISIONS)
def _deletes_only_old_history(state: State, owner: Object, revision: Object) -> Problems:
    """Only the oldest unused revisions are deleted, and only beyond ``revisionHistoryLimit``."""
    unused = _unused(state, owner)
    if revision not in unused:
        yield "is in use"
    elif len(state.children(owner, REVISIONS)) - 1 <= owner["spec"]["revisionHistoryLimit"]:
        yield "is within revisionHistoryLimit"
    elif not state.earlier and any(each["revision"] < revision["revision"] and not meta.is_terminating(each) for each in unused):
        yield "is not the oldest unused revision"
