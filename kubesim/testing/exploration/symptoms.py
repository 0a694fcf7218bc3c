"""Say in which objects and fields two runs of ``explore`` differ, so that a *finding* (a failed check) can be named after them.

A *place* is an object and one of its fields, such as ``("Secret/default/admin", "data.password")``. If the number of objects differs,
"missing" or "extra" stands for the field. A *symptom* is a shorter label without the object's name, such as ``Secret-missing``.
"""

import re
from collections.abc import Container, Iterator, Sequence

from kubesim.testing.search.difference import Difference
from kubesim.testing.search.naming import Place

SYMPTOMS_MAX = 3
# The *main field* of a path is its beginning, up to the first name that is not a wrapper such as "spec" or "template". For example, that
# of ``spec.template.spec.containers.env.value`` is ``spec.template.spec.containers.env``.
_MAIN_FIELD = re.compile(r"(?:(?:spec|metadata|template|jobTemplate|containers|initContainers)\.)*[^.]+")
_LIST_KEY = re.compile(r"\[[^]]*\]")  # the "[main]" in ``containers[main].image``


def places_of(differences: Sequence[Difference], written_kinds: Container[str]) -> list[Place]:
    """Return the places that differ, missing and extra objects first.

    Consequences are left out: the kinds that no controller writes, and the status of an object that differs elsewhere.
    """
    direct = [each for each in differences if each.kind in written_kinds] or differences
    return [place for each in sorted(direct, key=lambda each: bool(each.fields)) for place in _places(each)]


def edit_places(differences: Sequence[Difference], written_kinds: Container[str]) -> list[Place]:
    """Return ``places_of``, but with only the kind of each object and the main field of each path.

    These coarser places are for ``explore --edits``, where one bug shows in many edits and objects, and should be one finding.
    """
    all_places = places_of(differences, written_kinds)
    places = []
    for obj, path in all_places:
        entry = path.partition("].")[0] + "]"  # the path of the first list entry, such as ``spec.containers[main]``
        # A container that only one run has differs in every field, even its name. Such an entry counts as one field.
        is_whole_entry = (obj, f"{entry}.name") in all_places
        main_field = _MAIN_FIELD.match(_LIST_KEY.sub("", entry if is_whole_entry else path))
        places.append((obj.partition("/")[0], main_field[0] if main_field else ""))
    return places


def object_of(name: str) -> str:
    """Turn ``Kind namespace/name`` into ``Kind/namespace/name``, the form that a place has."""
    return name.replace(" ", "/", 1)


def _places(difference: Difference) -> Iterator[Place]:
    """Yield the places of one difference: its fields outside the status, or else those in the status, or else "missing" or "extra"."""
    # A condition counts as one field: ``status.conditions[Ready].reason`` becomes ``status.conditions[Ready]``.
    paths = [re.sub(r"(?<=^status\.conditions\[)([^]]*\]).*", r"\1", path) for path, _, _ in difference.fields]
    outside_status = [each for each in paths if not each.startswith("status")]
    for field in outside_status or paths or [_count_problem(difference)]:
        yield object_of(difference.name), field


def _count_problem(difference: Difference) -> str:
    return "missing" if difference.missing_count > 0 else "extra"


def symptom_of(differences: Sequence[Difference], written_kinds: Container[str]) -> str:
    """Name the most significant differences between a run with faults and the run without, such as "Secret-missing".

    Missing or extra objects outrank differing fields. After that, the kinds that the controller writes (``written_kinds``) outrank others.
    """
    ranked = [((bool(each.fields), each.kind not in written_kinds), _symptom(each)) for each in differences]
    best_rank = min(rank for rank, _ in ranked)
    return ",".join(sorted({symptom for rank, symptom in ranked if rank == best_rank})[:SYMPTOMS_MAX])


def _symptom(difference: Difference) -> str:
    """Return "Kind-missing", "Kind-extra", or the first two levels of a differing field, such as "Deployment.spec.replicas"."""
    if not difference.fields:
        return f"{difference.kind}-{_count_problem(difference)}"
    path = min((path for path, _, _ in difference.fields), key=lambda path: path.startswith("metadata"))  # prefer a field outside metadata
    return ".".join([difference.kind, *_LIST_KEY.sub("", path).split(".")[:2]])
