"""A template of a workload: a Go template of one YAML object, with ``.Index``, ``.Count`` and scheduler_perf's arithmetic functions."""

import json
import math
import operator
from collections.abc import Callable, Iterator, Mapping
from functools import partial, reduce
from typing import Any

from kubesim.api.files import parse_documents, strict
from kubesim.api.go_template import Template, TemplateError
from kubesim.api.kinds import KINDS
from kubesim.api.plain import Interner
from kubesim.api.problems import refusal
from kubesim.api.schema import Field, check, definition
from kubesim.types import Object

SAME_FIELDS = {"resource.k8s.io/v1beta2": "resource.k8s.io/v1"}
ARITHMETIC = {"Add": operator.add, "Subtract": operator.sub, "Multiply": operator.mul, "Divide": operator.truediv}


def _compute(operation: Callable[[float, float], float], result: type, *numbers: Any) -> Any:
    return result(reduce(operation, map(float, numbers)))


FUNCTIONS: dict[str, Callable[..., Any]] = {
    name + kind.__name__.title(): partial(_compute, each, kind) for name, each in ARITHMETIC.items() for kind in (int, float)
}
FUNCTIONS["Mod"] = partial(_compute, lambda a, b: math.fmod(int(a), int(b)), int)
FUNCTIONS |= {"Int": lambda number: int(float(number)), "JSON": partial(json.dumps, separators=(",", ":"))}
FUNCTIONS |= {"div": FUNCTIONS["DivideInt"], "mod": FUNCTIONS["Mod"]}  # their names in earlier releases


class ObjectTemplate:
    """The text of a file, or an object that stands in the workload file. Raises ManifestError.

    Args:
        source: names the template in errors.
        content: the text or the object.
        kind: the core kind that it must be, and need not state; "" for any.
    """

    def __init__(self, source: str, content: str | Object, kind: str = "") -> None:
        self.source, self._kind = source, kind
        self._content: Template | Object
        try:
            self._content = Template(content, FUNCTIONS) if isinstance(content, str) and "{{" in content else self._checked(content)
        except TemplateError as error:
            raise refusal(source, str(error)) from None

    def objects(self, count: int, params: Mapping[str, Any] | None = None) -> Iterator[Object]:
        """Render ``count`` read-only objects, whose equal parts are shared."""
        intern = Interner()
        for index in range(count):
            if isinstance(self._content, Template):
                yield intern(self._checked(self._text(self._content, {**(params or {}), "Index": index, "Count": count})))
            else:
                yield self._content

    def _text(self, template: Template, values: Object) -> str:
        try:
            text = template.render(values)
        except TemplateError as error:
            raise refusal(self.source, str(error)) from None
        if "<no value>" in text:
            raise refusal(self.source, f"prints a value that is not set; expected one of {', '.join(values)}, or more templateParams")
        return text

    def _checked(self, content: str | Object) -> Object:
        values = (
            [strict(each, self.source).value for each in parse_documents(content, self.source)] if isinstance(content, str) else [content]
        )
        if len(values) != 1 or not isinstance(values[0], dict):
            raise refusal(self.source, "expected one object")
        obj = {"apiVersion": "v1", "kind": self._kind, **values[0], "metadata": values[0].get("metadata") or {}}
        if not obj["kind"] or self._kind not in ("", obj["kind"]):
            raise refusal(self.source, f'kind: Invalid value: "{obj["kind"]}": expected {self._kind or "a kind"}')
        if KINDS.find_gvk(SAME_FIELDS.get(str(obj["apiVersion"]), ""), str(obj["kind"])):
            obj["apiVersion"] = SAME_FIELDS[obj["apiVersion"]]
        kind = KINDS.find_gvk(str(obj["apiVersion"]), str(obj["kind"]))
        problems = []
        if kind is not None and check(obj, kind.schema):
            obj = _respelt(obj, Field("@", ref=kind.schema))
            problems = [str(problem) for problem in check(obj, kind.schema)]
        if not problems and obj["kind"] == "Pod" and not (obj.get("spec") or {}).get("containers"):
            problems = ["spec.containers: missing; expected at least one container"]
        if problems:
            raise refusal(self.source, "; ".join(problems))
        return obj


def _respelt(value: Any, at: Field) -> Any:
    """A value whose field names are spelt as in the schema, since Go's JSON decoder matches them in any case."""
    if at.item is not None and isinstance(value, list):
        return [_respelt(item, at.item) for item in value]
    if not isinstance(value, dict):
        return value
    if at.item is not None:
        return {key: _respelt(item, at.item) for key, item in value.items()}
    known = definition(at.ref) if at.ref else None
    fields = known.fields if known else {}
    names = {name.lower(): name for name in fields if name not in value}
    renamed = {names.get(str(key).lower(), key): item for key, item in value.items()}
    return {name: _respelt(item, fields[name]) if name in fields else item for name, item in renamed.items()}
