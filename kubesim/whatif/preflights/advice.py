"""``Advice``: a finding of ``preflight``, ``drain`` or ``outage``, together with the change that would avoid it.

A ``Finding`` is one thing that goes wrong. It has a ``kind``, a ``message``, and a ``subject``, which is the harmed workload. Advice
adds the ``object`` and ``field`` to change. For example, if the only replica of shop/Deployment/web is unavailable during a drain, the
kind is "single" and the field is ``spec.replicas``. A user who can live with that passes its id: ``--accept
single:shop/Deployment/web``.

This module refers to these kinds:

- down: A workload has no ready Pod for a while.
- single: The same, for a workload with one replica.
- brief: The same as single, for under a minute.
- stop-first: A rollout stops the only replica before it starts the new one.
- colocated: A workload is down if its replicas share a node.
- quorum: A workload falls below its PodDisruptionBudget or a majority.
- unchecked: Something that is not simulated, such as a webhook, could change the answer.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from kubesim._base.spelling import spell_option
from kubesim.api.reading.documents import value_at
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.names import stored_name
from kubesim.report import Section
from kubesim.snapshot.model import list_briefly
from kubesim.types import Object
from kubesim.whatif.demand import MINIMUM_FIELDS
from kubesim.whatif.findings import Finding, severity
from kubesim.whatif.preflights.remedies import Remedy

# The steps in which a finding can arise.
APPLY = "apply"  # the manifests are applied
UPGRADE = "upgrade"  # nodes are drained, as for an upgrade
ROLLOUT = "rollout"  # the workloads replace their Pods
OUTAGE = "outage"  # nodes fail

STOP_FIRST = "stop-first"  # a kind of finding
BRIEF_SECONDS = 60  # a single replica that is unavailable for less than this is only a minor finding
VALUE_LENGTH_MAX = 2000  # the most characters in ``Advice.value``
SHOWN_LENGTH_MAX = 130  # the most characters of a value in a table
ACCEPT_SINGLES = spell_option("--accept 'single:*'")
SINGLE_REPLICA_KINDS = ("single", "brief")
# For each kind, the kinds of which it is a special case. Accepting "down:X" thus accepts "single:X" too, which also keeps the ids
# that kubesim 0.7.0 printed valid.
WIDER_KINDS = {"brief": ("single",), "single": ("down",), "colocated": ("down", "quorum"), STOP_FIRST: ("single", "down")}


@dataclass(kw_only=True)
class Advice(Finding):
    """A finding with what to change.

    Attributes:
        id: ``kind:object``, by which it can be accepted.
        object: The object to change: ``namespace/Kind/name``, or ``Kind/name`` outside the namespaces.
        field: Its field.
        hint: How to change that.
        value: What the field is now, as JSON, or "not set". It is empty if it is too long to show.
        others: Further workloads that the same change would help.
        accepted: Whether the user has accepted it.
        is_new: Whether it occurs only with the Kubernetes version to which the cluster is to be upgraded.
    """

    others: list[str] = field(default_factory=list)
    id: str
    object: str
    field: str
    hint: str
    value: str = ""
    accepted: bool = False
    is_new: bool = False

    def rows(self) -> list[tuple[str, str]]:
        """Return the rows of its table in a report: what happens and why, what to change, and the present value."""
        change = f"{self.object}, {self.field}: {self.hint}" if self.hint else ""
        rows = [("What", self.what_happens()), ("Why", self.diagnosis), ("Change", change), ("Now", self.shown_value())]
        return [(label, text) for label, text in rows if text]

    def change(self) -> str:
        """Return the object, the field with its present value, and the hint, in one line."""
        value = self.shown_value()
        now = f" (now {value})" if value else ""
        return f"{self.object}, {self.field}{now}: {self.hint or 'no remedy is certain'}"

    def shown_value(self) -> str:
        """Return ``value`` for a table: a mapping or a list as its settings, such as "maxSurge: 1". Return "" if it needs over a line."""
        text = self.value
        if text.startswith(("{", "[")):
            text = ", ".join(_settings(json.loads(text))) or "empty"
        return text if len(text) <= SHOWN_LENGTH_MAX else ""

    def headline(self) -> str:
        """Return what happens in a sentence. It leaves out the Event that the message quotes, since the finding's table has that."""
        without_event = self.what_happens().removesuffix(self.quote)  # type: ignore[attr-defined]
        return f"{without_event.rstrip('.')}."

    def what_happens(self) -> str:
        """Return the workloads and the message."""
        subjects = list_briefly([self.subject, *self.others])
        if self.is_new:
            subjects += ", only on the target version"
        return f"{subjects}: {self.message}"


def _settings(value: Any, path: str = "") -> Iterator[str]:
    """Yield "path: value" for each number, string or boolean in a JSON value."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _settings(item, f"{path}.{key}" if path else key)
    elif isinstance(value, list):
        for item in value:
            yield from _settings(item, path)
    elif value is not None:
        text = value if isinstance(value, str) else json.dumps(value)
        yield f"{path}: {text}" if path else text


def advise(finding: Finding, remedy: Remedy, step: str) -> Advice:
    """Return a finding with its remedy."""
    finding_fields: dict[str, Any] = vars(finding) | {"step": step}
    return Advice(**finding_fields, id=f"{finding.kind}:{remedy.object}", **remedy._asdict())


def is_accepted_by(advice: Advice, pattern: str) -> bool:
    """Whether a pattern of ``--accept``, such as ``single:shop/*``, matches a finding's id or an alternative to it."""
    kinds = [advice.kind, *WIDER_KINDS.get(advice.kind, ())]
    if is_minor(advice):
        kinds.append("brief")
    # If the change is to an autoscaler's minimum, or to the anti-affinity of other Pods, the pattern may name the harmed workload instead.
    is_about_subject = advice.field in MINIMUM_FIELDS.values() or advice.field.endswith(".affinity")
    objects = (advice.object, advice.subject) if is_about_subject else (advice.object,)
    return any(fnmatchcase(f"{kind}:{name}", pattern) for kind in kinds for name in objects)


def is_minor(finding: Finding) -> bool:
    """Whether a finding fails only a strict check, because a single replica is unavailable for under a minute."""
    return finding.kind in ("brief", STOP_FIRST) and (finding.seconds or 0) < BRIEF_SECONDS


def merged(findings: Iterable[Advice]) -> list[Advice]:
    """Return one finding for each change to make, the worst first. The subjects of the merged ones are added to its ``others``."""
    by_change: dict[tuple[str, str], Advice] = {}
    for finding in sorted(findings, key=severity):
        first = by_change.setdefault((finding.object, finding.field), finding)
        if finding.subject not in (first.subject, *first.others):
            first.others.append(finding.subject)
    return list(by_change.values())


def note_values(findings: Iterable[Advice], cluster: Cluster, given: Mapping[str, Object]) -> None:
    """Fill in the present value of each field to change. ``given`` has the manifests' objects, not all of which are in the cluster."""
    for finding in findings:
        # No value is shown if the remedy is a command-line flag (unchecked), if the simulation has changed the object (a Node), or if
        # the field is a whole Pod template.
        if finding.kind == "unchecked" or finding.object.startswith("Node/") or finding.field == "spec.template":
            continue
        namespace, kind, name = _split_key(finding.object)
        obj = given.get(finding.object) or given.get(f"default/{finding.object}")
        # The stored object is preferred, since it has the defaults. But only the manifest has the apiVersion that the user wrote.
        if finding.field != "apiVersion":
            with suppress(ValueError):  # the cluster does not know the kind
                resource = stored_name(cluster.apiserver, kind)
                obj = cluster.apiserver.peek(resource, namespace, name) or obj
        value = _field_value(obj, finding.field)
        if value is None and finding.field.endswith(".volumes"):  # a StatefulSet's volumes may come from its claim templates
            value = _field_value(obj, "spec.volumeClaimTemplates[].spec")
        text = "not set" if value is None else json.dumps(value, ensure_ascii=False)  # with spaces, at which a line can break
        # The advice may be to create a PodDisruptionBudget, whose field is then "not set". Of other missing objects, nothing is known.
        is_unknown = obj is None and kind != "PodDisruptionBudget"
        finding.value = "" if is_unknown or len(text) > VALUE_LENGTH_MAX else text


def _split_key(key: str) -> tuple[str, str, str]:
    """Split "namespace/Kind/name", "Kind/name" or "name" into namespace, kind and name. A missing part is empty."""
    if "/" not in key:
        return "", "", key
    *namespace, kind, name = key.split("/")
    return "".join(namespace), kind, name


def _field_value(obj: Any, path: str) -> Any:
    """Return the value at a path. ``containers[].image`` gives that of the only container, or else a list."""
    head, brackets, rest = path.partition("[]")
    value = value_at(obj, head)
    if not brackets or not isinstance(value, list):
        return value
    values = [_field_value(each, rest.removeprefix(".")) for each in value]
    return values[0] if len(values) == 1 else values


def advice_section(findings: Iterable[Advice]) -> Section:
    """Return the table of what to change after a drain or an outage."""
    rows = [(list_briefly([each.subject, *each.others]), each.change()) for each in findings]
    return Section("What to change", ("For", "Change"), rows)
