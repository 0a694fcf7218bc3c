"""The rule of ``table.py`` for a default that the apiserver has kept, and that the controller has never chosen.

A default that copies another field is not exempt. A ``targetPort`` that stays after ``port`` has changed sends traffic to the old port.
Nor is a default in a custom resource. It is a constant, so it differs only if the controller has failed to remove the object that holds it.
"""

import re

from kubesim.api import meta
from kubesim.api.field_paths import flatten
from kubesim.testing.exploration.exemptions.comparison import Comparison
from kubesim.testing.exploration.normalizer import ANY_ENTRY, path_matches
from kubesim.testing.exploration.state import CRD_RESOURCE
from kubesim.testing.exploration.trace import Trace, Write
from kubesim.testing.search.difference import Difference
from kubesim.types import Object

_INDEX = re.compile(r"\[\d+\]")  # a patch may have an entry of a list at another index than the object has
# The fields whose default follows another: a port, a Pod's limits, a LimitRange's bounds, or a NetworkPolicy's rules.
_COPIED_FIELD = re.compile(r"\.(?:targetPort|hostPort)$|\.resources\.(?:requests|limits)\.|^spec\.limits\[|^spec\.policyTypes")


def has_only_defaults(difference: Difference, comparison: Comparison) -> bool:
    """Whether an object differs only in defaults. If not, its defaults are reported too, since a finding is named after all fields."""
    custom_groups = {each["spec"]["group"] for each in comparison.found.objects[CRD_RESOURCE]}
    if any(obj["apiVersion"].rpartition("/")[0] in custom_groups for obj in difference.found):
        return False
    for path, expected, _ in difference.fields:
        if not path.startswith("spec.") or _COPIED_FIELD.search(path):
            return False
        if not all(_is_default(obj, path, comparison.found.trace) for obj in difference.found):
            return False
        if expected and not all(_is_default(obj, path, comparison.expected.trace) for obj in difference.expected):
            return False
    return bool(difference.fields)


def _is_default(obj: Object, path: str, trace: Trace) -> bool:
    """Whether the apiserver has set a field: it got its value in a controller's write whose request lacked it."""
    values = _values_at(obj, path)
    if not values:
        return False
    for write in reversed(trace.controller_writes):
        if write.uid == meta.uid_of(obj) and _values_at(write.obj, path) == values and _values_at(write.previous, path) != values:
            return not _may_set(write, path)
    return False


def _values_at(obj: Object | None, path: str) -> list[object]:
    return [value for own_path, value in flatten(obj) if own_path == path]


def _may_set(write: Write, path: str) -> bool:
    """Whether the request of a write may have contained a field."""
    body: object = write.request.obj
    if write.request.subresource or not isinstance(body, dict | list):
        return True
    if isinstance(body, list):  # a JSON patch, whose paths have another form
        unescaped_body = str(body).replace("~1", "/")
        return _INDEX.sub("", path).rpartition(".")[2] in unescaped_body
    # A patch may leave out the name of an entry, so its ``ports[0]`` may be the stored ``ports[http]``.
    return any(path_matches(_INDEX.sub(ANY_ENTRY, sent_path), path) for sent_path, _ in flatten(body))
