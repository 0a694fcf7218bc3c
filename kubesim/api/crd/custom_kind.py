"""Build the ``Kind`` of a custom resource from its CustomResourceDefinition (the argument ``definition``).

A ``Kind`` is the apiserver's description of a resource type: its names, defaulting, validation and printer columns.

Upstream: apiextensions-apiserver/pkg/registry/customresource (strategy.go, status_strategy.go) and pkg/apiserver/customresource_handler.go.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from kubesim.api import errors, field
from kubesim.api.crd import defaults, paths, values
from kubesim.api.crd.definitions import define
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.columns import NAME
from kubesim.api.kinds.parts.copy_on_write import without_status
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.table import UNKNOWN, age_cell, human_duration
from kubesim.kernel.time import SECOND, parse_time
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.api.crd.rules import Rules

# After a schema error with one of these reasons, the CEL rules are not evaluated.
BLOCKING_REASONS = frozenset((errors.NOT_SUPPORTED, errors.REQUIRED, errors.TOO_LONG, errors.TOO_MANY, errors.TYPE_INVALID))
NOT_CHECKED = "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation"
IMPLICIT_PROPERTIES = {"apiVersion": {"type": "string"}, "kind": {"type": "string"}, "metadata": {"type": "object"}}


def storage_version(definition: Object) -> Object:
    """The version of a definition under which its objects are stored."""
    found: Object = next(version for version in definition["spec"]["versions"] if version.get("storage"))
    return found


def schema_of(version: Object) -> Object:
    """The schema of a version, or one that accepts any object if the version has none."""
    found: Object = (version.get("schema") or {}).get("openAPIV3Schema") or {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    return found


def kind_of(definition: Object, version: Object | None = None) -> Kind:
    """Build the Kind for one version of a CRD, by default its storage version."""
    from kubesim.api.crd.rules import compile_rules

    version = version or storage_version(definition)
    spec, version_schema = definition["spec"], schema_of(version)
    names, subresources = spec["names"], version.get("subresources") or {}
    singular = names.get("singular") or names["kind"].lower()
    namespaced = spec["scope"] == "Namespaced"
    schema = {**version_schema, "properties": {**IMPLICIT_PROPERTIES, **(version_schema.get("properties") or {})}}
    rules = compile_rules(version_schema)
    schema_name, schema_owner = define(version_schema)
    served_subresources = tuple(name for name in ("status", "scale") if subresources.get(name) is not None)

    def update_errors(new: Object, old: Object) -> list[FieldError]:
        return metadata_update_errors(new, old) + _object_errors(schema, rules, new, old)

    kind = Kind(
        group=spec["group"],
        version=version["name"],
        kind=names["kind"],
        plural=names["plural"],
        singular=singular,
        namespaced=namespaced,
        short_names=tuple(names.get("shortNames") or ()),
        categories=tuple(names.get("categories") or ()),
        schema=schema_name,
        schema_owner=schema_owner,
        subresources=served_subresources,
        default=lambda obj: defaults.default(obj, version_schema),
        prepare_status=_prepare_status,
        validate=partial(metadata_errors, namespaced=namespaced, allows_bare_finalizers=True),
        validate_create=partial(_object_errors, schema, rules, old=None),
        validate_update=update_errors,
        validate_status=update_errors,
        columns=columns_of(version),
        selectable_fields=_field_getters(version),
        allow_unconditional_update=False,
        scale=subresources.get("scale"),
        is_custom=True,
    )
    if "status" not in served_subresources:
        return kind
    return replace(kind, prepare_create=without_status, prepare_update=_prepare_update)  # only the subresource writes the status


def _prepare_update(new: Object, old: Object) -> Object:
    kept = without_status(new)
    return {**kept, "status": old["status"]} if "status" in old else kept


def _prepare_status(new: Object, old: Object) -> Object:
    """Take only the status and the managed fields from the new object."""
    result = {**old, "metadata": {**old["metadata"], "resourceVersion": new["metadata"].get("resourceVersion", "")}}
    if "managedFields" in new["metadata"]:
        result["metadata"]["managedFields"] = new["metadata"]["managedFields"]
    result.pop("status", None)
    return {**result, "status": new["status"]} if "status" in new else result


def _object_errors(schema: Object, rules: Rules | None, obj: Object, old: Object | None) -> list[FieldError]:
    """Validate an object against its schema, its list keys and, if the values are well-typed, its CEL rules."""
    from kubesim.api.crd.rules import rule_errors

    found = values.validate(obj, schema) if old is None else values.validate(obj, schema, old=old)
    if (duplicates := values.list_errors(obj, schema)) and (old is None or not values.list_errors(old, schema)):  # ratcheting
        found += duplicates
    if rules is None:
        return found
    if any(error.reason in BLOCKING_REASONS for error in found):
        return [*found, field.invalid(values.NO_PATH, None, NOT_CHECKED)]
    return [*found, *rule_errors(rules, obj, old)]


def _field_getters(version: Object) -> Mapping[str, Callable[[Object], str]]:
    """Return a getter for each of a version's ``selectableFields``, keyed by the name that field selectors use."""

    def getter(path: str) -> Callable[[Object], str]:
        return lambda obj: _first_as_string(paths.find(obj, path))

    return {each["jsonPath"].removeprefix("."): getter(each["jsonPath"]) for each in version.get("selectableFields") or ()}


def _first_as_string(found: Sequence[Any]) -> str:
    if not found or found[0] is None:
        return ""
    if isinstance(found[0], bool):
        return "true" if found[0] else "false"
    return str(found[0])


# -- printer columns --


def columns_of(version: Object) -> tuple[Column, ...]:
    """The Name column and the version's printer columns; Name and Age if it has none."""
    printer_columns = version.get("additionalPrinterColumns")
    if not printer_columns:
        return (NAME, Column("Age", age_cell, "date"))
    return (NAME, *(_column(each) for each in printer_columns))


def _column(printer_column: Object) -> Column:
    path, type_ = printer_column["jsonPath"], printer_column["type"]

    def cell(obj: Object, now_ns: int) -> Any:
        return _cell(paths.find(obj, path), type_, now_ns)

    return Column(printer_column["name"], cell, type_, printer_column.get("priority", 0), printer_column.get("format", ""))


def _cell(found: Sequence[Any], type_: str, now_ns: int) -> Any:
    """The cell for a value. As in upstream, it is empty if the value does not have the column's type."""
    if not found:
        return None
    value = found[0]
    if type_ == "integer":
        if isinstance(value, float):
            return int(value)
        return value if isinstance(value, int) and not isinstance(value, bool) else None
    if type_ == "number":
        return value if isinstance(value, (int, float)) and not isinstance(value, bool) else None
    if type_ == "boolean":
        return value if isinstance(value, bool) else None
    if type_ == "string":
        return value if isinstance(value, str) else ",".join(_first_as_string([each]) for each in found)
    return _age(value, now_ns)


def _age(value: Any, now_ns: int) -> str:
    if not isinstance(value, str):
        return UNKNOWN
    try:
        return human_duration((now_ns - parse_time(value)) // SECOND)
    except ValueError:
        return "<invalid>"


def served_versions(definition: Object) -> list[Object]:
    """The versions that a definition serves, as discovery orders them: stable ones first, then beta, then alpha, each newest first."""
    served = [version for version in definition["spec"]["versions"] if version.get("served")]
    return sorted(served, key=lambda version: version_rank(version["name"]))


def version_rank(name: str) -> tuple[int, ...] | tuple[Any, ...]:
    """Return a sort key for a version name such as ``v2beta1``: stable before beta before alpha, each newest first, then other names.

    Upstream: apimachinery/pkg/version/helpers.go.
    """
    for stage, stage_name in enumerate(("", "beta", "alpha")):
        numbers = name.removeprefix("v")
        major, _, minor = numbers.partition(stage_name) if stage_name else (numbers, "", "")
        if name.startswith("v") and major.isdigit() and (not stage_name or minor.isdigit()):
            return (0, stage, -int(major), -int(minor or 0))  # the leading 0 sorts these before all other names
    return (1, name)
