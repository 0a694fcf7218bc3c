"""The rules of ``table.py`` for edits and histories. ``expected`` is from the cluster whose inputs were created in their final form."""

import re

from kubesim.api import meta, quantity
from kubesim.api.field_paths import flatten
from kubesim.testing.exploration.exemptions.comparison import Comparison
from kubesim.testing.exploration.normalizer import ANY_ENTRY
from kubesim.testing.exploration.symptoms import LIST_KEY
from kubesim.testing.search.difference import Difference, FieldChange, shared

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
    claims = difference.expected[0], difference.found[0]
    expected, found = (quantity.parse(str(each["spec"]["resources"]["requests"]["storage"])).nanos for each in claims)
    return found >= expected


def is_further_label(difference: Difference, change: FieldChange, _: Comparison) -> bool:
    """Whether a label or an annotation is found, and not expected."""
    return not change.expected and bool(_LABEL.search(change.path))


def is_old_job(difference: Difference) -> bool:
    """Whether the fields of a Job differ."""
    return difference.kind == "Job" and bool(difference.fields)


def is_readiness(change: FieldChange) -> bool:
    """Whether an expected field says if its object is ready."""
    return bool(change.expected and _READINESS.fullmatch(change.path))


def is_no_leak(difference: Difference, comparison: Comparison) -> bool:
    """Whether a difference is anything but a further object that stays for ever."""
    # The garbage collector never deletes a cluster-scoped object for a namespaced owner.
    is_collectable = all(meta.owner_references_of(obj) and meta.namespace_of(obj) for obj in difference.found)
    return difference.missing_count >= 0 or difference.name in comparison.kept or is_collectable


def without_newly_generated(differences: list[Difference], comparison: Comparison) -> list[Difference]:
    """Keep what the variations of the new cluster confirm. Those take a run, so skip them unless a random value could be the cause."""
    if comparison.new_variations is None:
        return differences
    body_text = "\n".join(f"{path} {value}" for path, value in flatten(comparison.new_body))
    expected_values = (value for each in differences for change in each.fields for value in change.expected)
    has_own_text = any(isinstance(value, str) and value not in body_text for value in expected_values)
    if not has_own_text and all(each.missing_count <= 0 for each in differences):  # a missing object may have a random name
        return differences
    confirmed = comparison.new_variations.without_generated(comparison.expected, comparison.found)
    # An entry with a generated name has its wildcard only in ``confirmed``, so its fields are matched without the keys of lists.
    in_entries = {(each.name, LIST_KEY.sub("", path)) for each in confirmed for path in each.paths if ANY_ENTRY in path}
    for each in differences:
        if paths := {path for path in each.paths if (each.name, LIST_KEY.sub("", path)) in in_entries}:
            confirmed.append(each.only(paths))
    return shared(differences, confirmed)
