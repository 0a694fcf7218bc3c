"""Parse a kwok Stage into its selector, weight, delay and steps, and choose among the Stages that match an object.

kwok (Kubernetes WithOut Kubelet) fakes the lifecycle of Pods and Nodes. A Stage is its custom resource for one transition, such as a Pod
becoming ready. Both forms of v1alpha1 are accepted: ``spec.next`` with ``statusTemplate`` or ``patches``, and ``spec.steps``.

Upstream: kwok's pkg/apis/v1alpha1/stage_types.go, pkg/utils/lifecycle (lifecycle.go: Match, Delay).
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from kubesim.api.go_template import Template, TemplateError
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import MILLISECOND
from kubesim.kubelet.stages.expression import (
    CompiledExpression,
    Predicate,
    compile_cel,
    compile_jq,
    evaluate_duration_ns,
    evaluate_int,
    requirement,
)
from kubesim.types import Object

Functions = Mapping[str, Callable[..., Any]]  # the functions that a Stage's Go templates can call, by name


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
    predicates: tuple[Predicate, ...]  # the selector: an object matches if all these predicates are true
    weight: Callable[[Object], int | None]  # returns None if the weight is invalid
    delay_ns: Callable[[Object, int, Stream], int]  # takes (object, now_ns, random stream), and returns the delay in ns
    steps: tuple[Step, ...]
    is_immediate: bool  # immediateNextStage


class _StageParser:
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
        weight = self.compile_weight()
        delay = self.compile_delay()
        steps = self.parse_steps()
        selector = spec.get("selector")
        predicates = self.compile_selector(selector or {})
        if self.problems or selector is None:
            return None
        is_immediate = spec.get("immediateNextStage") is True
        return Stage(self.name, reference.get("apiGroup") or "v1", reference["kind"], predicates, weight, delay, steps, is_immediate)

    def compile_selector(self, selector: Object) -> tuple[Predicate, ...]:
        predicates: list[Predicate] = []
        for field in ("matchLabels", "matchAnnotations"):
            wanted = (selector.get(field) or {}).items()
            if wanted:
                predicates.append(_metadata_predicate(field.removeprefix("match").lower(), wanted))
        for index, each in enumerate(selector.get("matchExpressions") or ()):
            path = f"spec.selector.matchExpressions[{index}]"
            try:
                predicates.append(_expression_predicate(each))
            except ValueError as error:
                self.problems.append((path, str(error)))
        return tuple(predicates)

    def compile_expression(self, path: str, given: Object | None) -> CompiledExpression | None:
        """Compile the jq or CEL expression in a field such as ``weightFrom``. Return None if the field is absent or invalid."""
        if not given:
            return None
        cel_source = (given.get("cel") or {}).get("expression")
        jq_source = given.get("expressionFrom") or (given.get("jq") or {}).get("expression")
        try:
            return compile_cel(cel_source) if cel_source else compile_jq(jq_source or "")
        except ValueError as error:
            self.problems.append((path, str(error)))
            return None

    def compile_weight(self) -> Callable[[Object], int | None]:
        """Compile the Stage's weight: the expression in ``weightFrom``, or else the constant in ``weight``."""
        expression = self.compile_expression("spec.weightFrom", self.spec.get("weightFrom"))
        default = self.spec.get("weight") or 0
        return lambda obj: default if expression is None else evaluate_int(expression, obj, default)

    def compile_delay(self) -> Callable[[Object, int, Stream], int]:
        """Compile the Stage's delay into a function that draws it.

        The delay is the duration if there is no jitter, the jitter if that is no larger, and otherwise uniform between the two.
        """
        delay = self.spec.get("delay") or {}
        duration_ms, jitter_ms = delay.get("durationMilliseconds") or 0, delay.get("jitterDurationMilliseconds")
        duration_from = self.compile_expression("spec.delay.durationFrom", delay.get("durationFrom"))
        jitter_from = self.compile_expression("spec.delay.jitterDurationFrom", delay.get("jitterDurationFrom"))
        duration_ns = duration_ms * MILLISECOND
        jitter_ns = None if jitter_ms is None else jitter_ms * MILLISECOND

        def draw_delay_ns(obj: Object, now_ns: int, stream: Stream) -> int:
            low = duration_ns if duration_from is None else evaluate_duration_ns(duration_from, obj, duration_ns, now_ns)
            high = jitter_ns if jitter_from is None else evaluate_duration_ns(jitter_from, obj, jitter_ns, now_ns)
            if low is None:
                return 0
            if high is None:
                return max(low, 0)
            if high <= low:
                return max(high, 0)
            return max(low + stream.below(high - low), 0)

        return draw_delay_ns

    def parse_steps(self) -> tuple[Step, ...]:
        """Parse ``spec.steps``, or else convert ``spec.next`` to steps, with one step for each of its patches."""
        spec = self.spec
        if spec.get("steps"):
            numbered = enumerate(spec["steps"])
            return tuple(self.parse_step(f"spec.steps[{index}]", each, each.get("patch"), "patch") for index, each in numbered)
        next_spec = spec.get("next") or {}
        patches = list(next_spec.get("patches") or ())
        patch_field = "patches[0]"
        if not patches and next_spec.get("statusTemplate"):
            as_user = {"impersonation": next_spec["statusPatchAs"]} if next_spec.get("statusPatchAs") else {}
            subresource = next_spec.get("statusSubresource", "status")
            patches = [{"root": "status", "subresource": subresource, "template": next_spec["statusTemplate"], **as_user}]
            patch_field = "statusTemplate"
        first = self.parse_step("spec.next", next_spec, patches[0] if patches else None, patch_field)
        if first.deletes:
            return (first,)
        rest = enumerate(patches[1:], 1)
        return (first, *(Step(patch=self.parse_patch(f"spec.next.patches[{index}]", each)) for index, each in rest))

    def parse_step(self, path: str, given: Object, patch: Object | None, patch_field: str) -> Step:
        """Parse the step ``given``, whose patch is ``patch``. ``patch_field`` locates that patch within the step, for error messages."""
        event = given.get("event")
        parsed_event = None
        if event:
            message = self.compile_template(f"{path}.event.message", event.get("message") or "")
            parsed_event = None if message is None else (event.get("type") or "Normal", event.get("reason") or "", message)
        parsed_patch = None if patch is None or given.get("delete") else self.parse_patch(f"{path}.{patch_field}", patch)
        return Step(parsed_event, given.get("finalizers"), given.get("delete") is True, parsed_patch)

    def parse_patch(self, path: str, given: Object) -> Patch | None:
        template = self.compile_template(path if path.endswith("Template") else f"{path}.template", given.get("template") or "")
        if template is None:
            return None
        is_pod_or_node = self.spec["resourceRef"]["kind"] in ("Pod", "Node")
        type_ = given.get("type") or ("strategic" if is_pod_or_node else "merge")
        user = (given.get("impersonation") or {}).get("username", "")
        return Patch(template, type_, given.get("root") or "", given.get("subresource") or "", user)

    def compile_template(self, path: str, text: str) -> Template | None:
        try:
            return Template(text, self.functions)
        except TemplateError as error:
            self.problems.append((path, str(error)))
            return None


def _metadata_predicate(part: str, wanted: Any) -> Predicate:
    """Return a predicate for whether an object's ``part`` ("labels" or "annotations") has all the ``wanted`` (key, value) pairs."""
    return lambda obj: wanted <= (obj["metadata"].get(part) or {}).items()


def _expression_predicate(given: Object) -> Predicate:
    """Compile one of ``matchExpressions``: a jq requirement or a CEL condition. Raises ValueError."""
    source = given.get("expression") or (given.get("cel") or {}).get("expression")
    if source:
        evaluate = compile_cel(source)
        return lambda obj: evaluate(obj) == [True]
    by_jq = given.get("jq") or given
    return requirement(by_jq.get("key") or "", by_jq.get("operator") or "", by_jq.get("values") or ())


def read_stage(stage: Object, functions: Functions) -> tuple[Stage | None, list[tuple[str, str]]]:
    """Parse a Stage object, and return it with a list of its errors as (field path, message).

    The Stage is None if there are errors, and also if it has no selector, which is not an error.
    """
    parser = _StageParser(stage, functions)
    return parser.read(), parser.problems


def choose(stages: Sequence[Stage], obj: Object, stream: Stream) -> Stage | None:
    """Draw one of the matching Stages by weight. If all weights are zero, draw uniformly, preferring Stages whose weight is valid."""
    matching = [stage for stage in stages if all(predicate(obj) for predicate in stage.predicates)]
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
