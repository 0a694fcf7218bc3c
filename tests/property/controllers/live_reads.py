"""The writes that no stale cache excuses, because upstream's controller first asks the apiserver.

Each check gets the objects as they are after the write, and yields a phrase for each violation.
"""

from kubesim.api import meta
from kubesim.testing.invariants import rules
from kubesim.testing.invariants.controllers.job_outcomes import _deletes_only_expired_jobs
from kubesim.testing.invariants.controllers.owners import ORPHAN, _is_deleted_with, _owner
from kubesim.testing.invariants.controllers.volumes import _claim_of
from kubesim.testing.invariants.state import REPLICA_SETS, REVISIONS, VOLUMES, controller_uid
from kubesim.testing.invariants.terms import condition, describe

WORKLOADS = ("daemonset", "deployment", "job", "replicaset", "replicationcontroller", "statefulset")


def adopts_only_for_a_living_owner(state, write):
    """Upstream: RecheckDeletionTimestamp in controller_ref_manager.go."""
    is_adoption = write.action == "update" and controller_uid(write.new) and not controller_uid(write.old)
    if is_adoption and write.resource in ("pods", REPLICA_SETS, REVISIONS):
        reference = meta.controller_of(write.new)
        if not _is_living(_owner(state, write.new, reference)):
            yield f"is adopted by {reference['kind']} {reference['name']} after that owner's deletion"


def respects_living_owners(state, write):
    """Upstream: isDangling in garbagecollector.go."""
    if write.action == "delete" and not meta.owner_references_of(write.old):  # the delete's preconditions exclude this
        yield "has no owner"
    kept_uids = [] if write.action == "delete" else [each["uid"] for each in meta.owner_references_of(write.new)]
    for reference in meta.owner_references_of(write.old):
        owner = None if reference["uid"] in kept_uids else _owner(state, write.old, reference)
        if _is_living(owner):
            yield f"is taken from its living owner {reference['kind']} {reference['name']}"
        elif write.action == "delete" and owner is not None and _is_deleted_with(owner, ORPHAN):
            yield f"is to be orphaned by {describe(owner)}"


def collects_only_from_missing_nodes(state, write):
    """Upstream: checkIfNodeExists in podgc/gc_controller.go."""
    is_collected = write.action == "status" and condition(write.new, "DisruptionTarget").get("reason") == "DeletionByPodGC"
    if is_collected and (node := state.get("nodes", write.new["spec"].get("nodeName", ""))):
        yield f"is on the existing {describe(node)}"


def releases_only_without_a_claim(state, write):
    """Upstream: syncVolume in persistentvolume/pv_controller.go."""
    if write.resource == VOLUMES and meta.phase_of(write.new) == "Released":
        claim = _claim_of(state, write.new)
        if claim is not None and claim["spec"].get("volumeName") in (None, meta.name_of(write.new)):
            yield f"is released, though {describe(claim)} exists"


def _is_living(owner):
    return owner is not None and not meta.is_terminating(owner)


LIVE_READ_CHECKS = {
    **{f"{kind}-controller": (rules.ADOPTION, adopts_only_for_a_living_owner) for kind in WORKLOADS},
    "garbage-collector-controller": (rules.OWNERS, respects_living_owners),
    "pod-garbage-collector-controller": (rules.EVICTIONS, collects_only_from_missing_nodes),
    "persistentvolume-binder-controller": (rules.VOLUMES, releases_only_without_a_claim),
    "ttl-after-finished-controller": (rules.EXPIRY, _deletes_only_expired_jobs),
}
