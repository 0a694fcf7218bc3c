"""Patch: apply the body to the current object, and continue as an update.

After a concurrent write the patch is applied again, unless it names a resourceVersion. The changed parts of the result are decoded again:
types are checked, and unknown fields and nulls are dropped. A server-side apply creates the object if it does not exist.

The patch formats are in ``kubesim.api.patch``, and server-side apply in ``kubesim.apiserver.managed_fields``.

The generators here yield etcd requests, such as ``("get", key)``, and the apiserver resumes them with each response.

Upstream: apiserver/pkg/endpoints/handlers/patch.go.
"""

from collections.abc import Generator, Sequence
from functools import partial
from typing import Any

import orjson

from kubesim.api import field, schema
from kubesim.api.always import complete
from kubesim.api.equality import unchanged_from
from kubesim.api.errors import ApiError, bad_request, invalid
from kubesim.api.go_order import in_go_order
from kubesim.api.kinds import KINDS
from kubesim.api.kinds.contract import Kind
from kubesim.api.patch import apply_json_patch, apply_merge_patch, apply_strategic_patch
from kubesim.api.patch.go_text import go_text
from kubesim.api.patch.restoring import restore_message
from kubesim.api.schema import Field
from kubesim.api.verbatim import without_raw_json
from kubesim.apiserver import metadata as meta
from kubesim.apiserver.decoding import IGNORE, STRICT, WARN, strict_error_message
from kubesim.apiserver.pipeline import Pipeline, Strategy
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.create import create
from kubesim.apiserver.verbs.update import check_request, transform
from kubesim.types import Object


def patch(strategy: Strategy, api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Patch an object; return it as stored. Raises ApiError 400, 404, 409, 415, 422 or 500."""
    is_apply = request.options.get("patchType") == "apply"
    if is_apply and strategy.is_main_resource and (yield ("get", resource.key(request.namespace, request.name))) is None:
        new_object = applied(api, resource, request, None)
        create_request = Request("create", request.resource, request.namespace, request.name, new_object, "", request.options, request.user)
        return (yield from create(api, resource, create_request))
    change = partial(applied, api, resource, request) if is_apply else partial(patched, resource, request)
    return (yield from transform(api, resource, request, change, strategy, is_patch=True))


def applied(api: Pipeline, resource: Resource, request: Request, old: Object | None) -> Object:
    """The result of a server-side apply to ``old``, with its ``managedFields``. ``old`` is None for a new object."""
    new = api.fields.apply(resource, request, old)
    if request.options.get("duplicates"):
        _report_duplicate_keys(request, request.options["duplicates"])
    check_request(resource, request, new)
    return new


def _report_duplicate_keys(request: Request, lines: Sequence[str]) -> None:
    """Warn about duplicate keys in an applied YAML text, or raise ApiError 400 under ``fieldValidation=Strict``."""
    validation = request.options.get("fieldValidation") or WARN
    if validation == STRICT:
        text = "".join(f"\n  {line}" for line in lines)
        raise bad_request(f"error strict decoding YAML: error converting YAML to JSON: yaml: unmarshal errors:{text}")
    if validation == WARN:
        for line in lines:
            request.warn(line)


def patched(resource: Resource, request: Request, old: Object) -> Object:
    """The result of applying the patch to ``old``. It shares the untouched parts with ``old``."""
    kind = resource.kind
    # A JSON patch may refer to zero values, which responses show but storage omits. ``complete`` adds them.
    is_json_patch = request.options.get("patchType") == "json"
    new = apply_patch(request, complete(old, kind.schema) if is_json_patch else old, kind.schema)
    if new is old and not request.options.get("duplicates"):  # "duplicates" has a message for each repeated key in the body
        return old
    if request.options.get("patchType") == "strategic":
        check_request(resource, request, new)
    if (new.get("apiVersion"), new.get("kind")) != (kind.api_version, kind.kind):
        if kind.is_custom and new.get("apiVersion") and new.get("kind"):
            raise meta.custom_type_error(resource, new)
        if request.options.get("patchType") != "strategic":
            raise _invalid_patch(resource, request, old, _kind_change_message(new, kind))
        new = {**new, "apiVersion": kind.api_version, "kind": kind.kind}  # upstream merges into a Go struct, whose type cannot change
    changed = _difference(new, old)  # the top-level fields that the patch has touched
    touched = {key: _difference(value, old.get(key)) for key, value in changed.items()}  # only the touched entries of those fields
    only_removes = all(value and not touched[key] for key, value in changed.items())  # then there is nothing new to decode
    problems = [] if only_removes else schema.check(touched, kind.schema)
    for problem in problems:
        if problem.kind == "type":
            why = restore_message(problem) if request.options.get("patchType") == "strategic" else problem.message
            raise _invalid_patch(resource, request, old, why)
    unknown = [problem.message for problem in problems if problem.kind == "unknown"]
    _report_strict_errors(resource, request, old, sorted(unknown) if request.options.get("patchType") == "strategic" else unknown)
    check_request(resource, request, new)
    kept = {key: value for key, value in new.items() if key not in changed}
    cleaned = changed if only_removes else _cleaned(changed, touched, kind.schema)
    if cleaned is not changed and isinstance(request.options, dict):
        request.options["decoded"] = changed  # validation errors show the values as they were before cleaning
    result = {**without_raw_json(kept, kind.verbatim_fields), **cleaned}
    return unchanged_from(result, old, kind.schema)  # reuses each part of ``old`` that is semantically equal


def _difference(new: Any, old: Any) -> Any:
    """For two dicts, the entries of ``new`` that are not identical in ``old``. For anything else, ``new``."""
    if not isinstance(new, dict) or not isinstance(old, dict):
        return new
    return {key: value for key, value in new.items() if value is not old.get(key)}


def _cleaned(changed: Object, touched: Object, schema_name: str) -> Object:
    """Return ``changed`` without unknown fields and nulls. Only the entries in ``touched`` are examined; the rest was stored before."""
    clean = schema.clean(touched, schema_name)
    if clean is touched:
        return changed
    kept = {}
    for key, value in changed.items():
        touched_entries = touched[key]
        if touched_entries is value or not value:  # the whole field was examined
            if key in clean:
                kept[key] = clean[key]
        else:  # keep the untouched entries, and the touched ones that survived cleaning
            valid = clean.get(key) or {}
            kept[key] = {name: valid.get(name, item) for name, item in value.items() if name in valid or name not in touched_entries}
    return kept


def apply_patch(request: Request, obj: Object, schema_name: str) -> Object:
    """Apply the request's patch to ``obj``, according to its ``patchType``."""
    patch_type = request.options.get("patchType", "merge")
    if patch_type == "json":
        return apply_json_patch(obj, request.obj)
    if patch_type == "merge":
        return apply_merge_patch(obj, request.obj)
    if patch_type == "strategic":
        return apply_strategic_patch(obj, request.obj, schema_name)
    raise ApiError(415, "UnsupportedMediaType", "415: Unsupported Media Type")


def _kind_change_message(new: Object, kind: Kind) -> str:
    """Return the error message for a patch that changes the kind. As upstream, type errors under the new kind take precedence."""
    version, name = str(new.get("apiVersion")), str(new.get("kind"))
    other = KINDS.find_gvk(version, name)
    problems = [problem for problem in schema.check(new, other.schema) if problem.kind == "type"] if other else []
    return problems[0].message if problems else meta.wrong_kind_message(version, name, kind)


def _report_strict_errors(resource: Resource, request: Request, old: Object, unknown: list[str]) -> None:
    """Warn about unknown and duplicate fields, or raise ApiError 422 under ``fieldValidation=Strict``."""
    messages = [*request.options.get("duplicates", ()), *unknown]
    validation = request.options.get("fieldValidation") or WARN
    if not messages or validation == IGNORE:
        return
    if validation == STRICT:
        raise _invalid_patch(resource, request, old, strict_error_message(messages))
    for message in messages:
        request.warn(message)


def _invalid_patch(resource: Resource, request: Request, old: Object, why: str) -> ApiError:
    """The 422 for an invalid result. As upstream, it shows the patched object, or the patch itself for a strategic merge."""
    if request.options.get("patchType") == "strategic":
        return invalid("", "", [field.invalid("patch", go_text(request.obj), why)])
    return invalid("", "", [field.invalid("patch", patched_text(resource, request, old), why)])


def patched_text(resource: Resource, request: Request, old: Object) -> str:
    """The patched object as JSON. Upstream's patch library sorts the keys of the maps that it has changed, and no others."""
    original = in_go_order(complete(old, resource.kind.schema), Field("@", ref=resource.kind.schema))
    new = apply_patch(request, original, resource.kind.schema)
    return orjson.dumps({key: _sorted_where_changed(new[key], original.get(key)) for key in sorted(new)}).decode()


def _sorted_where_changed(new: Any, old: Any) -> Any:
    if new is old or not isinstance(new, dict):
        return new
    before = old if isinstance(old, dict) else {}
    return {key: _sorted_where_changed(new[key], before.get(key)) for key in sorted(new)}
