"""The apiserver's handler for PATCH requests.

A patch is handled as an update whose new object is computed from the stored one, by ``patched`` (JSON, merge and strategic merge patches)
or by ``applied`` (server-side apply). After a concurrent write it is computed again, unless the patch names a resourceVersion.

Upstream then decodes the whole result into a Go struct, which checks types and drops unknown fields and nulls. ``patched`` does the same,
but to save time only for the parts that the patch has changed.

Upstream: apiserver/pkg/endpoints/handlers/patch.go.
"""

from collections.abc import Generator, Sequence
from functools import partial
from typing import Any

import orjson

from kubesim.api import field, schema
from kubesim.api.errors import ApiError, bad_request, invalid
from kubesim.api.go.always import complete
from kubesim.api.go.equality import unchanged_from
from kubesim.api.go.verbatim import without_raw_json
from kubesim.api.kinds import KINDS
from kubesim.api.kinds.contract import Kind
from kubesim.api.patch import apply_json_patch, apply_merge_patch, apply_strategic_patch
from kubesim.api.patch.go_text import go_text
from kubesim.api.patch.restoring import restore_message
from kubesim.api.schema import Field
from kubesim.api.secret_values import REDACTED
from kubesim.apiserver import metadata as meta
from kubesim.apiserver.decoding import IGNORE, STRICT, WARN, strict_error_message
from kubesim.apiserver.pipeline import Pipeline, Strategy
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.create import create
from kubesim.apiserver.verbs.update import check_request, transform
from kubesim.types import Object


def patch(strategy: Strategy, api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Patch an object and return it as stored. Raises ApiError 400, 404, 409, 415, 422 or 500.

    Like all request handlers, this generator yields etcd requests, and the apiserver resumes it with each response. ``api`` has the
    stages of a write, such as admission and storage. ``strategy`` has the steps that differ between the main resource and a subresource.
    """
    is_apply = request.options.get("patchType") == "apply"
    if is_apply and strategy.is_main_resource:  # unless it is for a subresource, an apply creates a missing object
        stored = yield ("get", resource.key(request.namespace, request.name))
        if stored is None:
            new = applied(api, resource, request, None)
            create_request = Request(
                "create", request.resource, request.namespace, request.name, new, options=request.options, user=request.user
            )
            return (yield from create(api, resource, create_request))
    change = partial(applied, api, resource, request) if is_apply else partial(patched, resource, request)
    return (yield from transform(api, resource, request, change, strategy, is_patch=True))  # reads, calls ``change(old)``, and updates


def applied(api: Pipeline, resource: Resource, request: Request, old: Object | None) -> Object:
    """The result of a server-side apply to ``old``, with its ``managedFields``. ``old`` is None for a new object."""
    new = api.fields.apply(resource, request, old)
    if request.options.get("duplicates"):
        _report_duplicate_keys(request, request.options["duplicates"])
    check_request(request, new)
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
    """Return the result of applying the patch to ``old``. It shares the untouched parts with ``old``."""
    if (result_of_dry_run := request.recall(old)) is not None:
        return result_of_dry_run
    kind = resource.kind
    patch_type = request.options.get("patchType")
    # A JSON patch may refer to zero values, which responses show but storage omits. ``complete`` adds them.
    new = apply_patch(request, complete(old, kind.schema) if patch_type == "json" else old, kind.schema)
    if new is old and not request.options.get("duplicates"):  # "duplicates" has a message for each repeated key in the body
        return old
    if patch_type == "strategic":
        check_request(request, new)
    if (new.get("apiVersion"), new.get("kind")) != (kind.api_version, kind.kind):
        new = _undo_or_reject_kind_change(resource, request, old, new)
    decoded = _decode_changes(resource, request, old, new)
    result = unchanged_from(decoded, old, kind.schema)  # reuses each part of ``old`` that is semantically equal
    if request.options.get("dryRun"):
        request.remember(old, result)
    return result


def _undo_or_reject_kind_change(resource: Resource, request: Request, old: Object, new: Object) -> Object:
    """Handle a patch that changes ``apiVersion`` or ``kind``. Restore them after a strategic merge, and otherwise raise ApiError."""
    kind = resource.kind
    if kind.is_custom and new.get("apiVersion") and new.get("kind"):
        raise meta.custom_type_error(resource, new)
    if request.options.get("patchType") != "strategic":
        raise _invalid_patch(resource, request, old, _kind_change_message(new, kind))
    return {**new, "apiVersion": kind.api_version, "kind": kind.kind}  # upstream merges into a Go struct, whose type cannot change


def _decode_changes(resource: Resource, request: Request, old: Object, new: Object) -> Object:
    """Check the parts of ``new`` that differ from ``old`` against the schema, and return ``new`` without unknown fields and nulls."""
    kind = resource.kind
    # If a patch sets spec.replicas to 3, ``changed_fields`` is {"spec": the whole spec} and ``changed_entries`` {"spec": {"replicas": 3}}.
    changed_fields = _difference(new, old)
    changed_entries = {key: _difference(value, old.get(key)) for key, value in changed_fields.items()}
    # A patch that only removes entries brings nothing new to decode.
    only_removes = all(value and not changed_entries[key] for key, value in changed_fields.items())

    problems = [] if only_removes else schema.check(changed_entries, kind.schema)
    is_strategic = request.options.get("patchType") == "strategic"
    for problem in problems:
        if problem.kind == "type":
            why = restore_message(problem) if is_strategic else problem.message  # upstream words the error differently for each
            raise _invalid_patch(resource, request, old, why)
    unknown = [problem.message for problem in problems if problem.kind == "unknown"]
    _report_strict_errors(resource, request, old, sorted(unknown) if is_strategic else unknown)
    check_request(request, new)

    cleaned_fields = changed_fields if only_removes else _cleaned(changed_fields, changed_entries, kind.schema)
    if cleaned_fields is not changed_fields and isinstance(request.options, dict):
        request.options["decoded"] = changed_fields  # validation errors show the values as they were before cleaning
    unchanged_fields = {key: value for key, value in new.items() if key not in changed_fields}
    # A "verbatim" field keeps the JSON text that the client sent. A patch discards that text, even if the field is unchanged.
    return {**without_raw_json(unchanged_fields, kind.verbatim_fields), **cleaned_fields}


def _difference(new: Any, old: Any) -> Any:
    """For two dicts, the entries of ``new`` that are not identical in ``old``. For anything else, ``new``."""
    if not isinstance(new, dict) or not isinstance(old, dict):
        return new
    return {key: value for key, value in new.items() if value is not old.get(key)}


def _cleaned(changed_fields: Object, changed_entries: Object, schema_name: str) -> Object:
    """Return ``changed_fields`` without unknown fields and nulls. Only ``changed_entries`` need cleaning; the rest was stored before."""
    clean_entries = schema.clean(changed_entries, schema_name)
    if clean_entries is changed_entries:
        return changed_fields
    result = {}
    for key, value in changed_fields.items():
        examined = changed_entries[key]
        if examined is value or not value:  # the whole field was examined
            if key in clean_entries:
                result[key] = clean_entries[key]
        else:  # keep the entries that have survived cleaning, and those that were not examined
            survivors = clean_entries.get(key) or {}
            result[key] = {name: survivors.get(name, item) for name, item in value.items() if name in survivors or name not in examined}
    return result


def apply_patch(request: Request, obj: Object, schema_name: str) -> Object:
    """Apply the request's patch to ``obj``, according to its ``patchType``."""
    patch_type = request.options.get("patchType", "merge")
    if patch_type == "json":
        return apply_json_patch(obj, request.obj)
    if patch_type == "merge":
        return apply_merge_patch(obj, request.obj)
    if patch_type == "strategic":
        try:
            return apply_strategic_patch(obj, request.obj, schema_name)
        except ApiError as error:
            why, quotes_map, _ = error.message.partition(" in map: ")
            if quotes_map and request.resource == "secrets":
                raise ApiError(error.code, error.reason, f"{why}{quotes_map}{REDACTED}") from None
            raise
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
    if resource.name == "secrets":
        return invalid(kind="", name="", errors=[field.invalid("patch", REDACTED, why)])
    if request.options.get("patchType") == "strategic":
        return invalid(kind="", name="", errors=[field.invalid("patch", go_text(request.obj), why)])
    return invalid(kind="", name="", errors=[field.invalid("patch", patched_text(resource, request, old), why)])


def patched_text(resource: Resource, request: Request, old: Object) -> str:
    """The patched object as JSON. Upstream's patch library sorts the keys of the maps that it has changed, and no others."""
    from kubesim.api.go.go_order import in_go_order

    object_schema = Field("@", ref=resource.kind.schema)  # "@" means a reference to a named definition
    original = in_go_order(complete(old, resource.kind.schema), object_schema)  # ``old`` as Go would serialize it
    new = apply_patch(request, original, resource.kind.schema)
    return orjson.dumps({key: _sorted_where_changed(new[key], original.get(key)) for key in sorted(new)}).decode()


def _sorted_where_changed(new: Any, old: Any) -> Any:
    if new is old or not isinstance(new, dict):
        return new
    before = old if isinstance(old, dict) else {}
    return {key: _sorted_where_changed(new[key], before.get(key)) for key in sorted(new)}
