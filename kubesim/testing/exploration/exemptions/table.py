"""``compare``, the one comparison of two states in ``explore``, and the table of the differences that it exempts.

A difference is exempt if a correct controller may cause it too. To see why one is not reported, go through three stages:

1. ``State`` leaves out Events, Leases, the kinds that only built-in components write, ``VOLATILE_FIELDS``, and the user's ``ignore``. It
   puts placeholders for uids, times, addresses, names from ``generateName`` and the node of a Pod. It ignores the order of most lists.
2. ``compare`` applies each row of ``EXEMPTIONS`` that has its mode, from top to bottom.
3. After a fault, another actor's write or a history, the controller gets another hour. ``Reference.lasting_differences`` then also accepts
   the state that a run without faults has an hour later, or reaches if it reconciles its objects in another order.

A *new cluster* is one in which a sample is created as it is after an edit. ``exploration/__init__.py`` defines the other terms.
"""

import re
from collections.abc import Callable
from enum import Flag, auto
from typing import Any, NamedTuple

from kubesim.testing.exploration.exemptions import edits, handler_results, kept_defaults, placement, repairs, skipped_steps
from kubesim.testing.exploration.exemptions.comparison import Comparison, Variations
from kubesim.testing.exploration.state import State
from kubesim.testing.search.difference import OBJECT_COUNT, Difference, FieldChange

Rule = Callable[[list[Difference], Comparison], list[Difference]]  # returns the differences that it does not exempt


class Mode(Flag):
    """The question that a comparison answers."""

    PLAIN = auto()  # Are two states alike? If not, the caller looks further, or warns.
    FAULT = auto()  # Does a run with faults end as the run without does?
    ACTOR = auto()  # Is a state wrong after another actor has deleted a child, or after a graceful restart? All else is a warning.
    EDIT = auto()  # Does an edited sample end as in a new cluster?
    REMAINS = auto()  # What has an edit left, even if it is no bug? The verdict lists that as not checked.
    EFFECT = auto()  # Which children does an edit affect?
    DELETION = auto()  # What does a deleted sample leave, beyond a cluster that never had it?
    HISTORY = auto()  # Does the end state depend on when an input was created?
    READINESS = auto()  # If it does not, has each object also become ready?


ALL_MODES = ~Mode(0)
OTHER_PAST = Mode.EDIT | Mode.EFFECT | Mode.DELETION | Mode.HISTORY  # the scenario has made other writes in the two clusters


class Exemption(NamedTuple):
    """A row of the table."""

    name: str
    rule: Rule
    modes: Mode


def _objects(is_exempt: Callable[[Difference, Comparison], bool]) -> Rule:
    """Return a rule that exempts whole objects."""
    return lambda differences, comparison: [each for each in differences if not is_exempt(each, comparison)]


def _fields(is_exempt: Callable[[Difference, FieldChange, Comparison], bool]) -> Rule:
    """Return a rule that exempts single fields. A number of objects that differs counts as the field ``OBJECT_COUNT``."""

    def rule(differences: list[Difference], comparison: Comparison) -> list[Difference]:
        remaining = []
        for difference in differences:
            changes = difference.fields or [FieldChange(OBJECT_COUNT, (), ())]
            reported = [change for change in changes if not is_exempt(difference, change, comparison)]
            if reported:
                remaining.append(difference._replace(fields=reported) if difference.fields else difference)
        return remaining

    return rule


def _paths(pattern: str) -> Rule:
    """Return a rule that exempts the fields whose path has a match of a regular expression."""
    regex = re.compile(pattern, re.IGNORECASE)
    return _fields(lambda _, change, __: bool(regex.search(change.path)))


def _generated(differences: list[Difference], comparison: Comparison) -> list[Difference]:
    variations = comparison.variations
    return variations.without_generated(comparison.expected, comparison.found) if variations else differences


# A comment that begins with "--" heads a group of rows, and says why the other modes are left out.
EXEMPTIONS = (
    # -- Chance and timing, which differ between any two runs.
    # The name or address of a Pod's node, if the scheduler has chosen another node. A stale copy is not exempt.
    Exemption("other-node", placement.without_other_nodes, ALL_MODES),
    # What kopf has stored of a handler that only one run calls, such as a resume handler. That may add fields, but not overwrite any.
    Exemption("optional-handler", _fields(handler_results.is_optional_result), ALL_MODES),
    # Whatever differs without faults too, under another seed and clock: the name of an object, the name of a list entry, or a value. The
    # objects and entries must still be there, the value must be set, and its copies must match it. See ``generated.py``.
    Exemption("generated", _generated, ALL_MODES),
    # -- The object that ``explore`` itself has changed. ACTOR, DELETION, HISTORY and READINESS check that very object, REMAINS lists
    # it, and FAULT changes none.
    # A deleted object is missing, and an operator may write an edited sample back in another form.
    Exemption("subject", _objects(lambda each, comparison: each.name == comparison.subject), Mode.PLAIN | Mode.EDIT | Mode.EFFECT),
    # -- Records of the past. PLAIN and FAULT exempt none, since both runs have had the same inputs. REMAINS is there to list them. ACTOR
    # and READINESS have wider rows below.
    # An edit that a timer or a resync applies within an hour. The other modes wait before they compare, or look for no bug.
    Exemption("late-update", edits.without_late_updates, Mode.EDIT),
    # A copy of what kubectl, kopf or an operator has last seen. Nearly every edit changes one, so not even REMAINS lists it.
    Exemption("applied-copy", _paths(r"annotations\..*(?:kopf|last-?applied|last-handled)"), OTHER_PAST | Mode.REMAINS),
    # Claims, volumes and ControllerRevisions, which Kubernetes keeps on purpose. Only the size of a claim is compared.
    Exemption("kept-kind", _fields(edits.is_of_kept_kind), OTHER_PAST),
    # A status, the immutable metadata of a claim template, and labels or annotations that count versions.
    Exemption("status", _paths(r"^status\b"), OTHER_PAST),
    Exemption("claim-template", _paths(r"volumeClaimTemplates\[[^]]*\]\.metadata"), OTHER_PAST),
    Exemption("version-label", _paths(r"(?:labels|annotations)\..*(?:generation|revision)"), OTHER_PAST),
    # -- What an update cannot take back. EFFECT compares clusters without an update, and DELETION looks at no field. PLAIN, REMAINS, ACTOR
    # and READINESS are left out as above.
    # A claim that is larger than expected, since none can shrink. Not in FAULT, where both runs ask for the same sizes.
    Exemption("larger-claim", _objects(edits.is_larger_claim), Mode.EDIT | Mode.HISTORY),
    # A further label or annotation. An operator merges them, so that other writers' keys survive. Not in FAULT: both runs set the same.
    Exemption("merged-label", _fields(edits.is_further_label), Mode.EDIT | Mode.HISTORY),
    # An object that differs only in defaults of the apiserver. A container that is created with the tag "latest" keeps ``imagePullPolicy:
    # Always`` when the tag is patched. Not exempt are a default that copies another field, such as ``targetPort``, and a custom resource.
    Exemption("kept-default", _objects(kept_defaults.has_only_defaults), Mode.FAULT | Mode.EDIT | Mode.HISTORY),
    # The fields of a Job, which runs once, unless Jobs are all that the operator runs. Not in FAULT, whose Job has to be the usual one.
    # HISTORY has the wider row that follows.
    Exemption("old-job", _objects(lambda each, comparison: comparison.keeps_jobs and edits.is_old_job(each)), Mode.EDIT),
    # A Job that has run with the inputs of its time, or has cleaned up after a deletion. Only a history takes inputs away for a while.
    Exemption("earlier-job", _objects(lambda each, _: each.kind == "Job" and each.missing_count <= 0), Mode.HISTORY | Mode.READINESS),
    # -- Only in EDIT, since no other check of fields compares a spec that ``variations`` has not seen.
    # What is generated only with the edited spec, as when that turns on a random password.
    Exemption("newly-generated", edits.without_newly_generated, Mode.EDIT),
    # -- Only in FAULT, since only a fault lets the scenario go on while the controller is down or at work.
    # Everything, with a warning, if the scenario has edited a child early, and the controller has then set its own fields again.
    Exemption("overwritten-edit", skipped_steps.without_overwritten_edits, Mode.FAULT),
    # The work for an object that was deleted before the controller got to it. What the controller has itself made or set is not exempt.
    Exemption("skipped-work", _objects(skipped_steps.lacks_work_of_skipped_step), Mode.FAULT),
    # The objects for a state of the scenario that the controller never saw, such as the ReplicaSet of a version in between.
    Exemption("skipped-step", _objects(skipped_steps.is_missing_due_to_skipped_step), Mode.FAULT),
    # -- The modes that look for certain bugs, and exempt all else. In any other mode, these rows would hide the bugs that it looks for.
    # A further object, or one that has come back under another name. A lost object is not exempt, nor is a duplicate of the child.
    Exemption("renamed-object", repairs.without_renamed, Mode.ACTOR),
    # Any field, such as a count of restarts, with two exceptions after the deletion of a child. A field still refers to the deleted child,
    # or says that it is not ready. Or the new child lacks its owner, a value of that owner's spec, or a change that the first child got.
    Exemption("repair-trace", _fields(repairs.is_trace_of_repair), Mode.ACTOR),
    # All but a further object that the garbage collector does not delete. After an edit, the children from before it may stay too.
    Exemption("no-leak", _objects(edits.is_no_leak), Mode.DELETION),
    # All but ``phase``, ``state``, ``ready``, and the conditions Ready and Available, in a status that usually has them.
    Exemption("no-readiness", _fields(lambda _, change, __: not edits.is_readiness(change)), Mode.READINESS),
)


def compare(expected: State, found: State, mode: Mode, variations: Variations | None = None, **facts: Any) -> list[Difference]:
    """Return the differences between two states that are not exempt in a mode. ``Comparison`` lists the ``facts``.

    Without ``variations``, generated values count as differences, and no further run is made.
    """
    comparison = Comparison(expected, found, variations, **facts)
    differences = expected.differences(found, comparison.mask)
    for exemption in EXEMPTIONS:
        if differences and mode in exemption.modes:
            differences = exemption.rule(differences, comparison)
    return differences
