"""Gives each failure that ``explore`` finds a name of the form ``oracle/symptom/trigger``.

The oracle is the check that failed, the symptom is what was wrong, and the trigger is the kind of fault. A name contains no number, time or
generated object name, so it stays valid in ``accept`` when the scenario is edited.
"""

import re
from collections.abc import Container, Sequence

from kubesim.faults import api
from kubesim.testing.exploration.difference import Difference
from kubesim.testing.exploration.plan import Injection, Plan

SYMPTOMS_MAX = 3


def name_of(oracle: str, symptom: str, faults: Plan) -> str:
    """Return a name such as ``end-state/Secret-missing/create-secrets``. It needs no quoting in a shell."""
    trigger = "+".join(sorted({_trigger(each) for each in faults}))
    return "/".join(re.sub(r"[^\w.,+-]+", "-", part).strip("-") for part in (oracle, symptom, trigger) if part)


def _trigger(fault: Injection) -> str:
    """Classify a fault as "restart", as "lag" (a pause, or a fault of watch events), or by its request, such as "create-secrets"."""
    if fault.kind.startswith("crash") or fault.kind == "stale-restart":
        return "restart"
    return "lag" if fault.kind in ("pause", *api.ON_EVENTS) else f"{fault.verb}-{fault.resource.partition('.')[0]}"


def symptom_of(differences: Sequence[Difference], written_kinds: Container[str]) -> str:
    """Name the most significant differences between a run with faults and the run without, such as "Secret-missing".

    Missing or extra objects outrank differing fields. After that, the kinds that the controller writes (``written_kinds``) outrank others.
    """
    ranked = [((bool(each.fields), _kind(each) not in written_kinds), _symptom(each)) for each in differences]
    best_rank = min(rank for rank, _ in ranked)
    return ",".join(sorted({symptom for rank, symptom in ranked if rank == best_rank})[:SYMPTOMS_MAX])


def _kind(difference: Difference) -> str:
    return difference.name.partition(" ")[0]  # the name begins with the objects' kind


def _symptom(difference: Difference) -> str:
    """Return "Kind-missing", "Kind-extra", or the first two levels of a differing field, such as "Deployment.spec.replicas"."""
    if not difference.fields:
        return f"{_kind(difference)}-{'missing' if len(difference.found) < len(difference.expected) else 'extra'}"
    path = min((path for path, _, _ in difference.fields), key=lambda path: path.startswith("metadata"))  # prefer a field outside metadata
    return ".".join([_kind(difference), *re.sub(r"\[[^]]*\]", "", path).split(".")[:2]])
