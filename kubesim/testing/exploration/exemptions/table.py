"""``compare``, the one comparison of two states in ``explore``, and the table of the differences that it exempts.

A difference is *exempt*, and so not reported, if a correct controller may cause it too. A difference can disappear in three stages:

1. ``State`` leaves out Events, Leases, the kinds that only built-in components write, bookkeeping such as ``resourceVersion``
   (``VOLATILE_FIELDS``), and the user's ``ignore``. It puts placeholders for uids, times, addresses, names from ``generateName`` and the
   node of a Pod. It ignores the order of all lists but ``args`` and ``command``.
2. ``compare`` applies the rows of ``EXEMPTIONS`` that list the comparison's ``Mode``, from top to bottom.
3. After a fault, another actor's write or a history, the controller gets another hour. ``Reference.lasting_differences`` then also accepts
   the state that a run without faults has an hour later, or reaches if it reconciles its objects in another order.

A controller need not repair a child that an actor has deleted or edited. So no row exempts that: ``actors/checker.py`` lists such a child
as never repaired. After a repair, what ACTOR exempts is still a warning.

Terms:

- The *expected* state is the standard, such as the end of the run without faults. The *found* state is the one that is checked.
- The *scenario* is the user's test function. An *input* is an object that it applies, and a *sample* an input that is a custom resource.
  A *child* is an object that the controller makes for a sample.
- An *edit* changes a sample. The standard is then a *new cluster*, in which the sample was created in its edited form.
- A *history* gives the same inputs in another way, as by creating a Secret last, or by deleting it and creating it again.
- An *actor* is another client of the apiserver, which deletes a child, for example.
- A *variation* is a run without faults that has another seed and start time.
"""

import re
from collections.abc import Callable
from enum import Flag, auto
from itertools import takewhile
from typing import Any, NamedTuple

from kubesim.testing.exploration.exemptions import edits, handler_results, kept_defaults, placement, repairs, skipped_steps
from kubesim.testing.exploration.exemptions.comparison import Comparison, Variations
from kubesim.testing.exploration.state import State
from kubesim.testing.search.difference import Difference, FieldChange, only_where

Rule = Callable[[list[Difference], Comparison], list[Difference]]  # returns the differences that it does not exempt


class Mode(Flag):
    """The question that a comparison answers."""

    PLAIN = auto()  # Are two states alike, apart from chance? If not, the caller checks further, or warns.
    FAULT = auto()  # Does a run with faults end as the run without faults does?
    ACTOR = auto()  # Is a state certainly wrong after an actor has deleted a child, or after a graceful restart?
    EDIT = auto()  # Does an edited sample end as in a new cluster?
    REMAINS = auto()  # What differs after an edit, even if it is no bug? The verdict lists such edits as not checked.
    EFFECT = auto()  # Which children does an edit affect? This compares the new clusters for the old and the new form of a sample.
    DELETION = auto()  # What does a deleted sample leave behind, compared with a cluster that never had it?
    HISTORY = auto()  # Does a history end as the scenario does?
    READINESS = auto()  # If HISTORY finds nothing: has each object also become ready?


ALL_MODES = ~Mode(0)
OTHER_PAST = Mode.EDIT | Mode.EFFECT | Mode.DELETION | Mode.HISTORY  # the modes whose two clusters have got different writes of inputs


class Exemption(NamedTuple):
    """A row of the table: a ``rule``, and the ``modes`` in which it applies. The ``name`` is for readers."""

    name: str
    rule: Rule
    modes: Mode


def _whole_objects(is_exempt: Callable[[Difference, Comparison], bool]) -> Rule:
    """Return a rule that exempts each difference for which ``is_exempt`` holds, with all its fields."""
    return lambda differences, comparison: [each for each in differences if not is_exempt(each, comparison)]


def _single_fields(is_exempt: Callable[[Difference, FieldChange, Comparison], bool]) -> Rule:
    """Return a rule that exempts each field for which ``is_exempt`` holds. A missing or extra object is the field ``OBJECT_COUNT``."""
    return lambda differences, comparison: only_where(differences, lambda each, change: not is_exempt(each, change, comparison))


def _paths_like(pattern: str) -> Rule:
    """Return a rule that exempts the fields whose path has a match of a regular expression."""
    regex = re.compile(pattern, re.IGNORECASE)
    return _single_fields(lambda _, change, __: bool(regex.search(change.path)))


def _without_generated(differences: list[Difference], comparison: Comparison) -> list[Difference]:
    """Compare the two states again, with wildcards for what is generated. Of the other rows, only those above this one apply there."""
    if comparison.variations is None:
        return differences
    return comparison.variations.without_generated(comparison.expected, comparison.found)


# The comment above a row says what it exempts, and why. One that begins with "--" heads a group, and says why other modes are left out.
EXEMPTIONS = (
    # -- Chance and timing, which differ between any two runs.
    #
    # A copy of the name or address of a Pod's node, since the scheduler may choose another node. A copy that still names the node of a
    # deleted Pod is reported.
    Exemption("other-node", placement.without_other_nodes, ALL_MODES),
    # The status that kopf has stored for a handler which only one of the runs has called, such as a resume handler after a restart. A
    # resume handler may add fields, but not overwrite any.
    Exemption("optional-handler", _single_fields(handler_results.is_optional_result), ALL_MODES),
    # Whatever differs in a variation too, and so is random or comes from the clock: the name of an object, the name of a list entry, or a
    # value such as a password. The object or entry must still be there, the value must be set, and each copy of it must match it.
    Exemption("generated", _without_generated, ALL_MODES),
    #
    # -- The object that ``explore`` itself has deleted or edited. FAULT changes none. ACTOR, DELETION, HISTORY and READINESS check that
    # very object, and REMAINS lists it.
    #
    # That object, since a deleted one is rightly missing, and an operator may write an edited sample back in another form.
    Exemption("subject", _whole_objects(lambda each, comparison: each.name == comparison.subject), Mode.PLAIN | Mode.EDIT | Mode.EFFECT),
    #
    # -- Records of the past. PLAIN exempts none, since both runs have had the same inputs, and FAULT only those of "skipped-edit". REMAINS
    # is there to list them. ACTOR and READINESS have wider rows in the last group.
    #
    # What no longer differs an hour later, since a timer or a resync may apply an edit. The other modes wait before they compare, or look
    # for no bug.
    Exemption("late-update", edits.without_late_updates, Mode.EDIT),
    # An annotation in which kubectl, kopf or an operator keeps what it has last seen. Nearly every edit changes one, so not even REMAINS
    # lists it.
    Exemption("applied-copy", _paths_like(r"annotations\..*(?:kopf|last-?applied|last-handled)"), OTHER_PAST | Mode.REMAINS),
    # Volume claims, volumes and ControllerRevisions, since Kubernetes keeps old ones on purpose. Only the size of a claim is compared.
    Exemption("kept-kind", _single_fields(edits.is_of_kept_kind), OTHER_PAST),
    # Any status, since it may tell what has happened to the object.
    Exemption("status", _paths_like(r"^status\b"), OTHER_PAST),
    # The metadata of a StatefulSet's claim template, since no update can change it.
    Exemption("claim-template", _paths_like(r"volumeClaimTemplates\[[^]]*\]\.metadata"), OTHER_PAST),
    # A label or annotation with "generation" or "revision" in its key, since it counts updates.
    Exemption("version-label", _paths_like(r"(?:labels|annotations)\..*(?:generation|revision)"), OTHER_PAST),
    # Any other label, annotation or entry of a ConfigMap that counts edits. One that still has a number from the old body is reported.
    Exemption("edit-count", _single_fields(edits.is_count_of_edits), Mode.EDIT),
    # A Job that only an edit creates, such as a migration. One that was made for the old body and is left over is reported.
    Exemption("upgrade-job", _whole_objects(edits.is_job_of_edit), Mode.EDIT),
    #
    # -- What an update cannot take back. EFFECT compares clusters without an update, and DELETION looks at no field. PLAIN, REMAINS, ACTOR
    # and READINESS are left out as in the group above.
    #
    # A volume claim that is larger than expected, since no claim can shrink. Not in FAULT, where both runs ask for the same sizes.
    Exemption("larger-claim", _whole_objects(edits.is_larger_claim), Mode.EDIT | Mode.HISTORY),
    # An extra label or annotation, since an operator merges them so that the keys of other writers survive. Not in FAULT, where both runs
    # set the same keys.
    Exemption("merged-label", _single_fields(edits.is_extra_label), Mode.EDIT | Mode.HISTORY),
    # An object that differs only in defaults of the apiserver, since the controller has chosen neither value. For example, a container
    # that is created with the tag "latest" keeps ``imagePullPolicy: Always`` when the tag is patched. A fault can make the controller skip
    # the first of the two tags. Still reported are a default that follows another field, as ``targetPort`` follows ``port``, and the
    # defaults of a custom resource.
    Exemption("kept-default", _whole_objects(kept_defaults.has_only_defaults), Mode.FAULT | Mode.EDIT | Mode.HISTORY),
    # The fields of a Job, since it has run once and cannot be changed. They are reported if Jobs are the operator's real work: it runs no
    # Deployment, StatefulSet or DaemonSet, and the edit affects only Jobs. Not in FAULT, where both runs ask for the same Job.
    Exemption("old-job", _whole_objects(lambda each, comparison: comparison.keeps_jobs and edits.is_old_job(each)), Mode.EDIT),
    # A Job that differs or is extra, since it may have run while an input was missing, or have cleaned up after a deletion. A missing Job
    # is reported. Only a history takes inputs away for a while.
    Exemption("earlier-job", _whole_objects(lambda each, _: each.kind == "Job" and each.missing_count <= 0), Mode.HISTORY | Mode.READINESS),
    #
    # -- Only in EDIT, since no other check of fields compares a spec that the row "generated" has not seen.
    #
    # What is generated only with the edited spec, as when the edit turns on a random password.
    Exemption("newly-generated", edits.without_newly_generated, Mode.EDIT),
    #
    # -- Only in FAULT, since only a fault lets the scenario go on while the controller is down or still at work.
    #
    # Every difference, if the scenario has edited a child while the controller was still at work, and the controller has then set its own
    # fields again. The rest may follow from that, so the run gets only a warning.
    Exemption("overwritten-edit", skipped_steps.without_overwritten_edits, Mode.FAULT),
    # Work that was not done for an object, since that object was deleted before the controller got to it. What the controller has made or
    # set in this run is reported, since it has to clean up after itself.
    Exemption("skipped-work", _whole_objects(skipped_steps.lacks_work_of_skipped_step), Mode.FAULT),
    # A missing object that belongs to a state which the controller never saw, such as the ReplicaSet of a version in between.
    Exemption("skipped-step", _whole_objects(skipped_steps.is_missing_due_to_skipped_step), Mode.FAULT),
    # The record of an edit, such as ``status.upgradedFrom``, if the scenario has edited an object before the controller had caught up. A
    # record is what the edit changes without faults, what a new cluster has otherwise, and what EDIT exempts. The run gets a warning.
    Exemption("skipped-edit", _single_fields(skipped_steps.is_record_of_skipped_edit), Mode.FAULT),
    #
    # -- The modes that look for one sort of bug, and exempt all else. In any other mode, these rows would hide the bugs that it looks for.
    #
    # An extra object, or one that has come back under another name, since a repair may make either. A lost object is reported, and so is
    # a second copy of the deleted child.
    Exemption("renamed-object", repairs.without_renamed, Mode.ACTOR),
    # Any field, since a repair leaves traces such as a count of restarts. After the deletion of a child, these are still reported:
    # - a field that has the name, uid, address or password of the deleted child, or a status that is no longer ready;
    # - a new child that lacks its owner, a value from the owner's spec, or a change that the first child got after its creation.
    Exemption("repair-trace", _single_fields(repairs.is_trace_of_repair), Mode.ACTOR),
    # Everything but a leak, which is an extra object that the garbage collector does not delete. If the deletion follows an edit, the
    # children from before the edit may stay too, since the edit may ask for that.
    Exemption("no-leak", _whole_objects(edits.is_no_leak), Mode.DELETION),
    # Everything but the fields of the expected status that tell whether an object is ready: ``phase``, ``state``, ``ready``, and the
    # conditions Ready and Available.
    Exemption("no-readiness", _single_fields(lambda _, change, __: not edits.is_readiness(change)), Mode.READINESS),
)
# The row "generated" drops the differences that it is given, and compares again in the mode PLAIN. So a row above it that lacked a mode
# would be ignored, or applied where it is not listed.
assert all(each.modes == ALL_MODES for each in takewhile(lambda each: each.rule is not _without_generated, EXEMPTIONS))


def compare(expected: State, found: State, mode: Mode, variations: Variations | None = None, **facts: Any) -> list[Difference]:
    """Return the differences between two states that are not exempt in a mode.

    ``facts`` are further fields of ``Comparison``, which some rules need. Without ``variations``, generated values count as differences,
    and no further run is made.
    """
    comparison = Comparison(expected, found, variations, **facts)
    differences = expected.differences(found, comparison.mask)
    for exemption in EXEMPTIONS:
        if differences and mode in exemption.modes:
            differences = exemption.rule(differences, comparison)
    return differences
