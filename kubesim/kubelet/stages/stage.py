"""Parses a kwok Stage into its selector, weight, delay and steps, and chooses among the Stages that match an object.

Both forms of kwok's v1alpha1 are accepted: ``next`` with ``statusTemplate`` or ``patches``, and ``steps``.

Upstream: kwok's pkg/apis/v1alpha1/stage_types.go, pkg/utils/lifecycle (lifecycle.go: Match, Delay).
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from kubesim.api.go_template import Template, TemplateError
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import MILLISECOND
from kubesim.kubelet.stages.expression import Outputs, Test, evaluate_duration_ns, evaluate_int, read_cel, read_jq, requirement
from kubesim.types import Object

Functions = Mapping[str, Callable[..., Any]]


class Patch(NamedTuple):
    """A patch that a Stage applies. ``type`` is json, merge or strategic. The rendered template is nested under the field ``root``."""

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
    tests: tuple[Test, ...]  # the selector: an object matches if all these predicates are true
    weight: Callable[[Object], int | None]  # returns None if the weight is invalid
    delay_ns: Callable[[Object, int, Stream], int]  # takes (object, now_ns, random stream), and returns the delay in ns
    steps: tuple[Step, ...]
    is_immediate: bool  # immediateNextStage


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
        delay = self.delay()
        steps = self.steps()
        selector = spec.get("selector")
        tests = self.tests(selector or {})
        if self.problems or selector is None:
            return None
        is_immediate = spec.get("immediateNextStage") is True
        return Stage(self.name, reference.get("apiGroup") or "v1", reference["kind"], tests, weight, delay, steps, is_immediate)

    def tests(self, selector: Object) -> tuple[Test, ...]:
        predicates: list[Test] = []
        for field in ("matchLabels", "matchAnnotations"):
            wanted = (selector.get(field) or {}).items()
            if wanted:
                predicates.append(_has_all(field.removeprefix("match").lower(), wanted))
        for index, each in enumerate(selector.get("matchExpressions") or ()):
            path = f"spec.selector.matchExpressions[{index}]"
            try:
                predicates.append(_condition(each))
            except ValueError as error:
                self.problems.append((path, str(error)))
        return tuple(predicates)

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
        """Compile an integer that is the expression in the field ``source``, or else the constant in ``field``."""
        outputs = self.source(f"{path}.{source}", given.get(source))
        default = (given.get(field) or 0) * unit
        return lambda obj: default if outputs is None else evaluate_int(outputs, obj, default)

    def delay(self) -> Callable[[Object, int, Stream], int]:
        """Compile the Stage's delay into a function that draws it.

        The delay is the duration if there is no jitter, the jitter if that is no larger, and otherwise uniform between the two.
        """
        delay = self.spec.get("delay") or {}
        duration_ms, jitter_ms = delay.get("durationMilliseconds") or 0, delay.get("jitterDurationMilliseconds")
        duration_from = self.source("spec.delay.durationFrom", delay.get("durationFrom"))
        jitter_from = self.source("spec.delay.jitterDurationFrom", delay.get("jitterDurationFrom"))
        duration_ns = duration_ms * MILLISECOND
        jitter_ns = None if jitter_ms is None else jitter_ms * MILLISECOND

        def draw_delay_ns(obj: Object, now_ns: int, stream: Stream) -> int:
            low = duration_ns if duration_from is None else evaluate_duration_ns(duration_from, obj, duration_ns, now_ns)
            high = jitter_ns if jitter_from is None else evaluate_duration_ns(jitter_from, obj, jitter_ns, now_ns)
            if low is None:
                return 0
            if high is None:
                return max(low, 0)
            return max(high if high <= low else low + stream.below(high - low), 0)

        return draw_delay_ns

    def steps(self) -> tuple[Step, ...]:
        spec = self.spec
        if spec.get("steps"):
            return tuple(self.step(f"spec.steps[{index}]", each, each.get("patch"), "patch") for index, each in enumerate(spec["steps"]))
        next_spec = spec.get("next") or {}
        patches = list(next_spec.get("patches") or ())
        path = "patches[0]"
        if not patches and next_spec.get("statusTemplate"):
            as_user = {"impersonation": next_spec["statusPatchAs"]} if next_spec.get("statusPatchAs") else {}
            subresource = next_spec.get("statusSubresource", "status")
            patches = [{"root": "status", "subresource": subresource, "template": next_spec["statusTemplate"], **as_user}]
            path = "statusTemplate"
        first = self.step("spec.next", next_spec, patches[0] if patches else None, path)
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
    """Parse a Stage object, and return it with a list of its errors as (field path, message).

    The Stage is None if there are errors, and also if it has no selector, which is not an error.
    """
    reader = _Reader(stage, functions)
    return reader.read(), reader.problems


def choose(stages: Sequence[Stage], obj: Object, stream: Stream) -> Stage | None:
    """Draw one of the matching Stages by weight. If all weights are zero, draw uniformly, preferring Stages whose weight is valid."""
    matching = [stage for stage in stages if all(test(obj) for test in stage.tests)]
    if len(matching) < 2:
        return matching[0] if matching else None
    weighted = [(stage, stage.weight(obj)) for stage in matching]
    total = sum(weight or 0 for _, weight in weighted)
    if not total:
        valid = [stage for stage, weight in weighted if weight is not None] or matching
        return valid[stream.below(len(valid))]
    point = stream.below(total)
    for stage, weight in weighted:
        point -= weight or 0
        if point < 0:
            return stage
    raise AssertionError("weights changed while they were summed")
