"""Convert objects to a Table (for ``kubectl get``) or to PartialObjectMetadata, when a client's Accept header requests that.

``include`` is the query parameter ``includeObject``, which selects what each table row embeds: the whole object, its metadata, or nothing.

Upstream: apiserver/pkg/endpoints/handlers/response.go (transformObject, asTable, asPartialObjectMetadata) and apiextensions' and printers'
table generators.
"""

from collections.abc import Sequence

from kubesim.api import schema
from kubesim.api.errors import ApiError, bad_request
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.meta import without_keys
from kubesim.server.apiserver.encoding.media import PARTIAL, PARTIAL_LIST, TABLE, ResponseFormat
from kubesim.types import Object

OBJECT_META = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
INCLUDE_VALUES = ("", "None", "Metadata", "Object")


def check_include(include: str) -> None:
    """Raise 400 for an invalid ``includeObject``."""
    if include not in INCLUDE_VALUES:
        raise bad_request(
            f'Unable to convert to Table as requested: includeObject: Invalid value: "{include}": '
            "must be 'Metadata', 'Object', 'None', or empty"
        )


def _go_type(kind: Kind, is_list: bool) -> str:
    """Return the name of upstream's internal Go type, such as ``*core.PodList``, for the 406 errors of ``partial_response``."""
    group = kind.group.partition(".")[0] or "core"
    return f"*{group}.{kind.kind}{'List' if is_list else ''}"


def partial(obj: Object, version: str = "v1", kind: Kind | None = None) -> Object:
    """Convert an object to PartialObjectMetadata. ``version`` is that of meta.k8s.io."""
    return {"kind": PARTIAL, "apiVersion": f"meta.k8s.io/{version}", "metadata": _internal_metadata(obj["metadata"], kind)}


def _internal_metadata(metadata: Object, kind: Kind | None) -> Object:
    """Remove the annotations that upstream's internal Go type stores as fields. Upstream's responses of this form lack them too."""
    annotations = metadata.get("annotations")
    if kind is None or not kind.field_annotations or not annotations or annotations.keys().isdisjoint(kind.field_annotations):
        return metadata
    other_annotations = without_keys(annotations, *kind.field_annotations)
    other_fields = without_keys(metadata, "annotations")
    return {**other_fields, "annotations": other_annotations} if other_annotations else other_fields


def partial_response(result: Object, kind: Kind, fmt: ResponseFormat, is_list: bool) -> Object:
    """An object or list as PartialObjectMetadata(List). Raises 406 if a list is requested as a single object, or the reverse."""
    if fmt.transform == PARTIAL:
        if is_list:
            raise _not_acceptable(f"you requested PartialObjectMetadata, but the requested object is a list ({_go_type(kind, is_list)})")
        return partial(result, fmt.version, kind)
    if not is_list:
        go_type = _go_type(kind, is_list)
        raise _not_acceptable(f"you requested PartialObjectMetadataList, but the requested object is not a list ({go_type})")
    items = [partial(item, fmt.version, kind) for item in result["items"]] or None
    return {"kind": PARTIAL_LIST, "apiVersion": f"meta.k8s.io/{fmt.version}", "metadata": result["metadata"], "items": items}


def _not_acceptable(message: str) -> ApiError:
    return ApiError(406, "NotAcceptable", message)


def column_definitions(columns: Sequence[Column]) -> list[Object]:
    """The column definitions of a Table."""
    return [
        {
            "name": column.name,
            "type": column.type,
            "format": column.format,
            "description": _description(column.name),
            "priority": column.priority,
        }
        for column in columns
        if column.name
    ]


def _description(name: str) -> str:
    field = {"Name": "name", "Age": "creationTimestamp", "Created At": "creationTimestamp"}.get(name, "")
    return schema.description(OBJECT_META, field) if field else ""


def row(obj: Object, columns: Sequence[Column], now_ns: int, include: str, version: str = "v1", kind: Kind | None = None) -> Object:
    """Build the table row of one object."""
    table_row: Object = {"cells": [column.cell(obj, now_ns) for column in columns]}
    are_pods = kind is not None and kind.resource == "pods"
    condition = _ROW_CONDITION_BY_POD_PHASE.get((obj.get("status") or {}).get("phase", "")) if are_pods else None
    if condition is not None:
        table_row["conditions"] = [condition]
    if include == "None":
        table_row["object"] = None
    elif include == "Object":
        table_row["object"] = obj
    else:
        table_row["object"] = partial(obj, version, kind)
    return table_row


_ROW_CONDITION_BY_POD_PHASE = {
    "Succeeded": {"type": "Completed", "status": "True", "reason": "Succeeded", "message": "The pod has completed successfully."},
    "Failed": {"type": "Completed", "status": "True", "reason": "Failed", "message": "The pod failed."},
}
# Upstream returns ``rows: null`` for an empty table of these resources, and of those with the default columns (Name and Created At).
_RESOURCES_WITH_NULL_ROWS = frozenset(("csistoragecapacities.storage.k8s.io",))


def table(objects: Sequence[Object], metadata: Object, kind: Kind, now_ns: int, include: str, fmt: ResponseFormat) -> Object:
    """Build a Table with the columns and the row order of ``kind``."""
    if kind.row_order is not None:
        objects = sorted(objects, key=kind.row_order)
    result = table_with_columns(objects, metadata, kind.columns, now_ns, include, fmt, kind)
    if not objects and (kind.resource in _RESOURCES_WITH_NULL_ROWS or any(column.name == "Created At" for column in kind.columns)):
        result["rows"] = None
    return result


def table_with_columns(
    objects: Sequence[Object],
    metadata: Object,
    columns: Sequence[Column],
    now_ns: int,
    include: str,
    fmt: ResponseFormat,
    kind: Kind | None = None,
) -> Object:
    """Build a Table with the given columns."""
    return {
        "kind": TABLE,
        "apiVersion": f"meta.k8s.io/{fmt.version}",
        "metadata": metadata,
        "columnDefinitions": column_definitions(columns),
        "rows": [row(obj, columns, now_ns, include, fmt.version, kind) for obj in objects],
    }
