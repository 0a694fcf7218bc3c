"""Parses a Stage into its selector, weight, delay and steps, and chooses among the Stages that match an object.

Both forms of kwok's v1alpha1 are accepted: ``next`` with ``statusTemplate`` or ``patches``, and ``steps``.

Upstream: kwok's pkg/apis/v1alpha1/stage_types.go, pkg/utils/lifecycle (lifecycle.go: Match, Delay).
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from kubesim.api.go_template import Template, TemplateError
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import MILLISECOND
from kubesim.kubelet.stages.expression import Outputs, Test, read_cel, read_jq, requirement, span_of, whole_of
from kubesim.types import Object

Functions = Mapping[str, Callable[..., Any]]


class Patch(NamedTuple):
    """``type`` is ``json``, ``merge`` or ``strategic``; ``root`` the field under which the template's value belongs."""

    template: Template
    type: str
    root: str
    subresource: str
    user: str


class Step(NamedTuple):
    """The actions of one step, applied in the order of these fields. ``event`` is (type, reason, message)."""

    event: tuple[str, str, Template] | None = None
    finalizers: Object | None = None
    deletes: bool = False
    patch: Patch | None = None


class Stage(NamedTuple):
    """A valid, parsed Stage."""

    name: str
    api_version: str
    kind: str
    tests: tuple[Test, ...]
    weight: Callable[[Object], int | None]
    span: Callable[[Object, int, Stream], int]  # (object, now_ns, stream) -> the delay in ns
    steps: tuple[Step, ...]
    is_immediate: bool


class _Reader:
    """Parses one Stage, and collects its errors as (field path, message)."""

    def __init__(self, stage: Object, functions: Functions) -> None:
        self.spec: Object = stage["spec"]
        self.name: str = stage["metadata"]["name"]
        self.functions = functions
        self.problems: list[tuple[str, str]] = []

    def read(self) -> Stage | None:
        """The Stage; None if it has no selector or is invalid."""
        spec = self.spec
        reference = spec["resourceRef"]
        weight = self.number("spec", spec, "weight", "weightFrom", 1)
        span, steps, selector = self.span(), self.steps(), spec.get("selector")
        tests = self.tests(selector or {})
        if self.problems or selector is None:
            return None
        now = spec.get("immediateNextStage") is True
        return Stage(self.name, reference.get("apiGroup") or "v1", reference["kind"], tests, weight, span, steps, now)

    def tests(self, selector: Object) -> tuple[Test, ...]:
        found: list[Test] = []
        for field in ("matchLabels", "matchAnnotations"):
            wanted = (selector.get(field) or {}).items()
            if wanted:
                found.append(_has_all(field.removeprefix("match").lower(), wanted))
        for index, each in enumerate(selector.get("matchExpressions") or ()):
            path = f"spec.selector.matchExpressions[{index}]"
            try:
                found.append(_condition(each))
            except ValueError as error:
                self.problems.append((path, str(error)))
        return tuple(found)

    def source(self, path: str, given: Object | None) -> Outputs | None:
        """Compile a value's source, which is one of ``expressionFrom``, ``jq`` and ``cel``."""
        if not given:
            return None
        by_cel = (given.get("cel") or {}).get("expression")
        by_jq = given.get("expressionFrom") or (given.get("jq") or {}).get("expression")
        try:
            return read_cel(by_cel) if by_cel else read_jq(by_jq or "")
        except ValueError as error:
            self.problems.append((path, str(error)))
            return None

    def number(self, path: str, given: Object, field: str, source: str, unit: int) -> Callable[[Object], int | None]:
        outputs, default = self.source(f"{path}.{source}", given.get(source)), (given.get(field) or 0) * unit
        return lambda obj: default if outputs is None else whole_of(outputs, obj, default)

    def span(self) -> Callable[[Object, int, Stream], int]:
        """The delay: exactly ``duration``, or ``jitter`` if that is less, else drawn between the two."""
        delay = self.spec.get("delay") or {}
        least, most = delay.get("durationMilliseconds") or 0, delay.get("jitterDurationMilliseconds")
        least_from = self.source("spec.delay.durationFrom", delay.get("durationFrom"))
        most_from = self.source("spec.delay.jitterDurationFrom", delay.get("jitterDurationFrom"))
        least_ns, most_ns = least * MILLISECOND, None if most is None else most * MILLISECOND

        def span(obj: Object, now_ns: int, stream: Stream) -> int:
            low = least_ns if least_from is None else span_of(least_from, obj, least_ns, now_ns)
            high = most_ns if most_from is None else span_of(most_from, obj, most_ns, now_ns)
            if low is None:
                return 0
            if high is None:
                return max(low, 0)
            return max(high if high <= low else low + stream.below(high - low), 0)

        return span

    def steps(self) -> tuple[Step, ...]:
        spec = self.spec
        if spec.get("steps"):
            return tuple(self.step(f"spec.steps[{index}]", each, each.get("patch"), "patch") for index, each in enumerate(spec["steps"]))
        then = spec.get("next") or {}
        patches, path = list(then.get("patches") or ()), "patches[0]"
        if not patches and then.get("statusTemplate"):
            as_user = {"impersonation": then["statusPatchAs"]} if then.get("statusPatchAs") else {}
            subresource = then.get("statusSubresource", "status")
            patches, path = (
                [{"root": "status", "subresource": subresource, "template": then["statusTemplate"], **as_user}],
                "statusTemplate",
            )
        first = self.step("spec.next", then, patches[0] if patches else None, path)
        if first.deletes:
            return (first,)
        rest = enumerate(patches[1:], 1)
        return (first, *(Step(patch=self.patch(f"spec.next.patches[{index}]", each)) for index, each in rest))

    def step(self, path: str, given: Object, patch: Object | None, name: str) -> Step:
        event = given.get("event")
        parsed_event = None
        if event:
            message = self.template(f"{path}.event.message", event.get("message") or "")
            parsed_event = None if message is None else (event.get("type") or "Normal", event.get("reason") or "", message)
        parsed_patch = None if patch is None or given.get("delete") else self.patch(f"{path}.{name}", patch)
        return Step(parsed_event, given.get("finalizers"), given.get("delete") is True, parsed_patch)

    def patch(self, path: str, given: Object) -> Patch | None:
        template = self.template(path if path.endswith("Template") else f"{path}.template", given.get("template") or "")
        if template is None:
            return None
        is_core = self.spec["resourceRef"]["kind"] in ("Pod", "Node")
        type_ = given.get("type") or ("strategic" if is_core else "merge")
        user = (given.get("impersonation") or {}).get("username", "")
        return Patch(template, type_, given.get("root") or "", given.get("subresource") or "", user)

    def template(self, path: str, text: str) -> Template | None:
        try:
            return Template(text, self.functions)
        except TemplateError as error:
            self.problems.append((path, str(error)))
            return None


def _has_all(part: str, wanted: Any) -> Test:
    return lambda obj: wanted <= (obj["metadata"].get(part) or {}).items()


def _condition(given: Object) -> Test:
    """Compile one of ``matchExpressions``: a jq requirement or a CEL condition. Raises ValueError."""
    source = given.get("expression") or (given.get("cel") or {}).get("expression")
    if source:
        outputs = read_cel(source)
        return lambda obj: outputs(obj) == [True]
    by_jq = given.get("jq") or given
    return requirement(by_jq.get("key") or "", by_jq.get("operator") or "", by_jq.get("values") or ())


def read_stage(stage: Object, functions: Functions) -> tuple[Stage | None, list[tuple[str, str]]]:
    """Parse a Stage object. Returns it and its errors as (field path, message). One without a selector is None, without an error."""
    reader = _Reader(stage, functions)
    return reader.read(), reader.problems


def choose(stages: Sequence[Stage], obj: Object, stream: Stream) -> Stage | None:
    """Draw one of the matching Stages by weight. If all weights are zero, draw uniformly, preferring Stages whose weight is valid."""
    matching = [stage for stage in stages if all(test(obj) for test in stage.tests)]
    if len(matching) < 2:
        return matching[0] if matching else None
    weighed = [(stage, stage.weight(obj)) for stage in matching]
    total = sum(weight or 0 for _, weight in weighed)
    if not total:
        sound = [stage for stage, weight in weighed if weight is not None] or matching
        return sound[stream.below(len(sound))]
    point = stream.below(total)
    for stage, weight in weighed:
        point -= weight or 0
        if point < 0:
            return stage
    raise AssertionError("weights changed while they were summed")
