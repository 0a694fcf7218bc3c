"""The rules of ``table.py`` for edits and histories. ``expected`` is from the cluster whose inputs were created in their final form."""

import re

from kubesim.api import meta, quantity
from kubesim.testing.exploration.exemptions.comparison import Comparison
from kubesim.testing.exploration.normalizer import as_literals, path_matches
from kubesim.testing.search.difference import OBJECT_COUNT, Difference, FieldChange, only_where, shared
from kubesim.types import Object

KEPT_KINDS = ("PersistentVolumeClaim", "PersistentVolume", "ControllerRevision")
CLAIM_SIZE = "spec.resources.requests.storage"
_READINESS = re.compile(r"status\.(?:phase|state|ready|conditions\[(?:Ready|Available)\]\.status)")
_LABEL = re.compile(r"metadata\.(?:labels|annotations)\.")


def without_late_updates(differences: list[Difference], comparison: Comparison) -> list[Difference]:
    """Leave out what no longer differs after an hour."""
    return differences if comparison.remaining is None else shared(differences, comparison.remaining)


def is_of_kept_kind(difference: Difference, change: FieldChange, _: Comparison) -> bool:
    """Whether a change is in one of ``KEPT_KINDS``, and not in the size of a claim."""
    return difference.kind in KEPT_KINDS and change.path != CLAIM_SIZE


def is_larger_claim(difference: Difference, _: Comparison) -> bool:
    """Whether the size of a claim differs, and is at least the expected one."""
    if difference.kind not in KEPT_KINDS or difference.paths != {CLAIM_SIZE}:
        return False
    return _size_of(difference.found[0]) >= _size_of(difference.expected[0])


def _size_of(claim: Object) -> int:
    return quantity.parse(str(claim["spec"]["resources"]["requests"]["storage"])).nanos


def is_extra_label(_: Difference, change: FieldChange, __: Comparison) -> bool:
    """Whether a label or an annotation is only in the found object."""
    return not change.expected and bool(_LABEL.search(change.path))


def is_old_job(difference: Difference) -> bool:
    """Whether the fields of a Job differ."""
    return difference.kind == "Job" and bool(difference.fields)


def is_count_of_edits(difference: Difference, change: FieldChange, comparison: Comparison) -> bool:
    """Whether a label, annotation or ConfigMap's entry is a higher number than in a new cluster, which has the same with both bodies."""
    values = [str(each) for each in (*change.expected, *change.found)]
    may_count = _LABEL.search(change.path) or (difference.kind == "ConfigMap" and change.path.startswith("data."))
    if not may_count or len(values) != 2 or not all(each.isdecimal() for each in values):
        return False
    expected, found = map(int, values)
    return found > expected and _is_unaffected(difference, change.path, comparison)


def is_job_of_edit(difference: Difference, comparison: Comparison) -> bool:
    """Whether there are extra Jobs, or Pods of them, that a new cluster has with neither body."""
    if difference.missing_count >= 0 or not is_of_jobs(difference):
        return False
    return (comparison.keeps_jobs or not difference.expected) and _is_unaffected(difference, OBJECT_COUNT, comparison)


def is_of_jobs(difference: Difference) -> bool:
    """Whether the objects are Jobs, or Pods of Jobs."""
    owners = (meta.controller_of(each) or {} for each in (*difference.expected, *difference.found))
    return difference.kind == "Job" or (difference.kind == "Pod" and all(each.get("kind") == "Job" for each in owners))


def _is_unaffected(difference: Difference, path: str, comparison: Comparison) -> bool:
    effects = comparison.effects
    return effects is not None and not any(each.name == difference.name and each.paths & {path, OBJECT_COUNT} for each in effects)


def is_readiness(change: FieldChange) -> bool:
    """Whether a field is in the expected status, and tells whether its object is ready."""
    return bool(change.expected and _READINESS.fullmatch(change.path))


def is_no_leak(difference: Difference, comparison: Comparison) -> bool:
    """Whether a difference is anything but an extra object that stays for ever."""
    # The garbage collector never deletes a cluster-scoped object for a namespaced owner.
    is_collectable = all(meta.owner_references_of(obj) and meta.namespace_of(obj) for obj in difference.found)
    return difference.missing_count >= 0 or difference.name in comparison.kept or is_collectable


def without_newly_generated(differences: list[Difference], comparison: Comparison) -> list[Difference]:
    """Leave out what the variations of the new cluster show to be generated. They take a run, which is saved where it cannot help."""
    if comparison.new_variations is None or not any(_may_be_generated(each, comparison.new_body) for each in differences):
        return differences
    confirmed = comparison.new_variations.without_generated(comparison.expected, comparison.found)
    confirmed_paths = {each.name: each.paths for each in confirmed}

    def is_confirmed(difference: Difference, change: FieldChange) -> bool:
        # A confirmed path may have a wildcard for a list entry that still has its generated name in ``differences``.
        return any(path_matches(pattern, change.path) for pattern in confirmed_paths.get(difference.name, ()))

    return only_where(differences, is_confirmed)


def _may_be_generated(difference: Difference, body: Object | None) -> bool:
    """Whether an object is missing, whose name may be random, or an expected string does not come from the sample's ``body``."""
    expected_values = (value for change in difference.fields for value in change.expected)
    expected_strings = re.findall("'([^']*)'", as_literals(expected_values))
    return difference.missing_count > 0 or any(each not in as_literals([body]) for each in expected_strings)
