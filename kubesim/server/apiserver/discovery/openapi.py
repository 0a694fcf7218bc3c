"""Serve /openapi/v3 (one document per group version) and /openapi/v2 (a single document).

The paths come from the routing table, and the schemas from ``kubesim.api.schema`` and the CRDs. Documents are built on first request and
cached. kubectl uses the ``fieldValidation`` parameter of each PATCH operation and the merge keys; ``kubectl explain`` uses the rest.

A ``Route`` is one resource in one version, and ``route.row`` is its entry in the discovery data. ``routes.backends`` has the group versions
that aggregated API servers serve. The functions that build paths add the name of each definition that they reference to the set
``referenced``. ``schema_of`` returns such a name, not the schema itself.

Upstream: kube-openapi (builder3, handler3).
"""

import hashlib
from collections.abc import Callable, Container, Iterable

import orjson

from kubesim.api import schema
from kubesim.api.gated_fields import is_unknown
from kubesim.api.meta import without_keys
from kubesim.api.release import Release
from kubesim.api.schema import Definition, Field, definition
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.discovery.aggregated_openapi import NO_DOCUMENTS, BackendDocuments, merge_v2_documents
from kubesim.server.apiserver.discovery.custom_schemas import META, REFERENCE, custom_schemas
from kubesim.server.apiserver.discovery.openapi_protobuf import version_2_protobuf
from kubesim.server.apiserver.discovery.routes import Route, Routes
from kubesim.server.apiserver.encoding.media import JSON, PROTOBUF, negotiate, not_acceptable
from kubesim.server.apiserver.responses import TEXT, Response
from kubesim.types import Object
from kubesim.version import VERSION

QUANTITY, INT_OR_STRING = "io.k8s.apimachinery.pkg.api.resource.Quantity", "io.k8s.apimachinery.pkg.util.intstr.IntOrString"
VERSION_2_PROTOBUF = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
VERSION_2_CONTENT_TYPE = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"
SCALARS: dict[str, Object] = {  # keyed by the type codes of ``kubesim.api.schema``
    "s": {"type": "string"},
    "y": {"type": "string", "format": "byte"},
    "t": {"type": "string", "format": "date-time"},
    "u": {"type": "string", "format": "date-time"},
    "i": {"type": "integer", "format": "int32"},
    "l": {"type": "integer", "format": "int64"},
    "b": {"type": "boolean"},
    "n": {"type": "number", "format": "double"},
    "o": {"type": "object"},
    "*": {},
}
UNION_SCHEMAS: dict[str, Object] = {
    QUANTITY: {"oneOf": [{"type": "string"}, {"type": "number"}]},
    INT_OR_STRING: {"format": "int-or-string", "oneOf": [{"type": "integer"}, {"type": "string"}]},
}
# The API data has the enumerations of the default version. A feature gate adds these values: (gate, value) by definition and field.
GATED_ENUM_VALUES = {("io.k8s.api.apps.v1.StatefulSetUpdateStrategy", "type"): ("StatefulSetRecreateStrategy", "Recreate")}
PATCH_TYPES = (
    "application/json-patch+json", "application/merge-patch+json", "application/strategic-merge-patch+json", "application/apply-patch+yaml",
)  # fmt: skip


def _parameter(name: str, type_: str, location: str = "query") -> Object:
    found: Object = {"name": name, "in": location, "schema": {"type": type_}}
    if location == "path":
        found["required"] = True
    return found


LIST_PARAMETERS = [
    *(_parameter(name, "string") for name in ("continue", "fieldSelector", "labelSelector", "resourceVersion", "resourceVersionMatch")),
    *(_parameter(name, "integer") for name in ("limit", "timeoutSeconds")),
    *(_parameter(name, "boolean") for name in ("watch", "allowWatchBookmarks", "sendInitialEvents")),
]
WRITE_PARAMETERS = [_parameter(name, "string") for name in ("dryRun", "fieldManager", "fieldValidation")]
DELETE_PARAMETERS = [
    _parameter("dryRun", "string"),
    _parameter("gracePeriodSeconds", "integer"),
    _parameter("orphanDependents", "boolean"),
    _parameter("propagationPolicy", "string"),
]


class OpenApi:
    """Serves the paths under /openapi."""

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        self._cache: dict[tuple[int, str], bytes] = {}  # keyed by (version of the routing table, document name)
        self._backend_documents = NO_DOCUMENTS

    def add(self, documents: BackendDocuments) -> None:
        """Merge in the documents of aggregated API servers."""
        if documents != self._backend_documents:
            self._backend_documents = documents
            self._cache.clear()

    def respond(self, call: Call, parts: list[str]) -> Response | None:
        """Return the response for the path segments after /openapi, or None if they are not served. Raises ApiError 406."""
        accept = call.headers.get("accept", "")
        if parts == ["v2"]:
            fmt = negotiate(accept, (JSON, VERSION_2_PROTOBUF), transforms=())
            if fmt is None:
                raise not_acceptable((JSON,))
            encode, content_type = (orjson.dumps, JSON) if fmt.media == JSON else (version_2_protobuf, VERSION_2_CONTENT_TYPE)
            body = self._cached_document(content_type, lambda: encode(self._v2_document()))
            tag = self._cached_document(f"{content_type} tag", lambda: hashlib.sha512(body).digest()).hex().upper()
            headers = (("ETag", f'"{tag}"'), ("Vary", "Accept"))
            is_known = ("ETag", call.headers.get("if-none-match")) in headers
            return Response(304, b"", "", headers) if is_known else Response(200, body, content_type, headers)
        if parts[:1] != ["v3"]:
            return None
        path = "/".join(parts[1:])
        if not path:
            return Response(200, self._cached_document("index", lambda: orjson.dumps(self._index())), TEXT)
        if path not in self._v3_paths():
            return None
        fmt = negotiate(accept, (JSON, "application/com.github.proto-openapi.spec.v3@v1.0+protobuf"), transforms=())
        if fmt is None or fmt.media == PROTOBUF:
            raise not_acceptable((JSON,))
        caching = (("Cache-Control", "public, immutable"),) if "hash" in call.query else ()
        return Response(200, self._cached_document(path, lambda: orjson.dumps(self._v3_document(path))), JSON, caching)

    def _cached_document(self, name: str, make: Callable[[], bytes]) -> bytes:
        key = (self._routes.generation, name)
        found = self._cache.get(key)
        if found is None:
            if any(generation != self._routes.generation for generation, _ in self._cache):
                self._cache.clear()
            found = self._cache[key] = make()
        return found

    # -- version 3 --

    def _v3_paths(self) -> dict[str, tuple[str, str]]:
        """Map the path of each v3 document to its (group, version). The version is "" for a document that lists no resources."""
        paths = {".well-known/openid-configuration": ("", ""), "api": ("", ""), "api/v1": ("", "v1"), "apis": ("", "")}
        paths |= {"openid/v1/jwks": ("", ""), "version": ("", "")}
        for group in self._routes.groups:
            paths[f"apis/{group['name']}"] = (group["name"], "")
            for version in group["versions"]:
                if (group["name"], version["version"]) not in self._routes.backends:
                    paths[f"apis/{version['groupVersion']}"] = (group["name"], version["version"])
        return paths

    def _index(self) -> Object:
        paths = {path: {"serverRelativeURL": url} for path, url in self._backend_documents.urls.items()}
        for path, (group, version) in self._v3_paths().items():
            # Clients cache a document forever by its hash, even if another server later uses the port. So the hash must reflect content.
            rows = [route.row for route in self._routes.of_version(group, version)]
            content_hash = hashlib.sha512(orjson.dumps([VERSION, str(self._routes.release), path, rows])).hexdigest().upper()
            paths[path] = {"serverRelativeURL": f"/openapi/v3/{path}?hash={content_hash}"}
        return {"paths": dict(sorted(paths.items()))}

    def _v3_document(self, path: str) -> Object:
        """Build the OpenAPI v3 document at ``path``, such as ``apis/apps/v1``."""
        group, version = self._v3_paths()[path]
        referenced: set[str] = set()
        paths: Object = {}
        if version:
            for route in self._routes.of_version(group, version):
                _add_route(paths, route, referenced, path)
        else:
            responses = {"200": {"description": "OK"}}
            paths[f"/{path}/" if path.startswith("api") else f"/{path}"] = {"get": {"responses": responses}}
        document = {"openapi": "3.0.0", "info": {"title": "Kubernetes", "version": self._routes.release.git_version}, "paths": paths}
        definitions = self._schemas(referenced, self._routes.of_version(group, version), is_version_2=False)
        return {**document, "components": {"schemas": definitions}}

    def _schemas(self, referenced: set[str], routes: Iterable[Route], is_version_2: bool) -> Object:
        """Return the ``referenced`` built-in schemas, together with those of the custom resources among ``routes``."""
        custom: Object = {}
        for route in routes:
            if route.is_custom:
                custom |= custom_schemas(schema_of(route.group, route.version, route.kind, custom=True), route.row, is_version_2)
        if custom:
            referenced = referenced | {f"{META}ObjectMeta", f"{META}ListMeta"}
        return schemas(referenced, self._routes) | custom

    # -- version 2 --

    def _v2_document(self) -> Object:
        """Build the OpenAPI v2 document, by converting the v3 form of all routes."""
        referenced: set[str] = set()
        v3_paths: Object = {}
        for route in self._routes.all():
            path = f"apis/{route.group}/{route.version}" if route.group else f"api/{route.version}"
            _add_route(v3_paths, route, referenced, path)
        # v2 keeps its schemas under another path. Replacing the prefix in the JSON text rewrites all references at once.
        text = orjson.dumps(self._schemas(referenced, self._routes.all(), is_version_2=True)).replace(REFERENCE.encode(), b"#/definitions/")
        paths = {path: {method: _to_v2_operation(operation) for method, operation in item.items() if method != "parameters"}
                 for path, item in v3_paths.items()}  # fmt: skip
        document = {"swagger": "2.0", "info": {"title": "Kubernetes", "version": self._routes.release.git_version}, "paths": paths,
                    "definitions": {name: _to_v2_schema(each) for name, each in orjson.loads(text).items()}}  # fmt: skip
        return merge_v2_documents(document, self._backend_documents.specs)


def _to_v2_schema(source: Object) -> Object:
    """Convert a definition to OpenAPI v2, where a reference may have a sibling description."""
    if "oneOf" in source:  # a quantity or an int-or-string
        return {**without_keys(source, "oneOf"), "type": "string"}
    properties = {
        name: {**without_keys(each, "allOf"), **each["allOf"][0]} if "allOf" in each else each
        for name, each in (source.get("properties") or {}).items()
    }
    return {**source, "properties": properties} if properties else source


def _to_v2_operation(operation: Object) -> Object:
    """Convert an operation from OpenAPI v3 to v2."""
    parameters = [{**without_keys(each, "schema"), **each["schema"]} for each in operation["parameters"]]
    content = (operation.get("requestBody") or {}).get("content") or {}
    for body in content.values():  # v2 has one body schema for all media types, so take the first
        reference = orjson.loads(orjson.dumps(body["schema"]).replace(REFERENCE.encode(), b"#/definitions/"))
        parameters.append({"name": "body", "in": "body", "schema": reference})
        break
    other_fields = without_keys(operation, "parameters", "requestBody", "responses")
    return {
        **other_fields,
        "parameters": parameters,
        "responses": {"200": {"description": "OK"}},
        **({"consumes": list(content)} if content else {}),
    }


# -- paths --


def _add_route(paths: Object, route: Route, referenced: set[str], prefix: str) -> None:
    """Add the operations of a resource and of its subresources to ``paths``. ``prefix`` is like ``apis/apps/v1``."""
    schema_name = schema_of(route.group, route.version, route.kind, route.is_custom)
    if definition(schema_name) is not None:
        referenced.add(schema_name)
    base = f"/{prefix}/namespaces/{{namespace}}/{route.plural}" if route.namespaced else f"/{prefix}/{route.plural}"
    namespace_parameters = [_parameter("namespace", "string", "path")] if route.namespaced else []
    item_parameters = [*namespace_parameters, _parameter("name", "string", "path")]
    collection = {}
    if "list" in route.verbs:
        collection["get"] = _operation(route, "list", namespace_parameters + LIST_PARAMETERS, f"{schema_name}List", referenced)
    if "create" in route.verbs:
        collection["post"] = _operation(
            route, "post", namespace_parameters + WRITE_PARAMETERS, schema_name, referenced, body_type=schema_name
        )
    if "deletecollection" in route.verbs:
        collection["delete"] = _operation(
            route,
            "deletecollection",
            namespace_parameters + LIST_PARAMETERS[:6] + DELETE_PARAMETERS,  # the list parameters up to ``limit``
            f"{META}Status",
            referenced,
            body_type=f"{META}DeleteOptions",
        )
    item = _item_operations(route, route.verbs - {"create"}, item_parameters, schema_name, referenced)
    if "delete" in route.verbs:
        item["delete"] = _operation(
            route, "delete", item_parameters + DELETE_PARAMETERS, f"{META}Status", referenced, body_type=f"{META}DeleteOptions"
        )
    if collection:
        paths[base] = collection
        if route.namespaced and "list" in route.verbs:
            paths[f"/{prefix}/{route.plural}"] = {"get": _operation(route, "list", LIST_PARAMETERS, f"{schema_name}List", referenced)}
    if item:
        paths[f"{base}/{{name}}"] = item
    for name, subresource in route.subresources.items():
        subresource_type = schema_of(
            subresource.get("group", route.group),
            subresource.get("version", route.version),
            subresource["kind"],
            route.is_custom and "group" not in subresource,
        )
        paths[f"{base}/{{name}}/{name}"] = _item_operations(route, subresource["verbs"], item_parameters, subresource_type, referenced)


def _item_operations(route: Route, verbs: Container[str], parameters: list[Object], type_name: str, referenced: set[str]) -> Object:
    """Return the operations that read or write one object or subresource, by HTTP method."""
    operations = {}
    if "get" in verbs:
        operations["get"] = _operation(route, "get", parameters, type_name, referenced)
    for verb, method in (("create", "post"), ("update", "put")):
        if verb in verbs:
            operations[method] = _operation(route, method, parameters + WRITE_PARAMETERS, type_name, referenced, body_type=type_name)
    if "patch" in verbs:
        operations["patch"] = _patch_operation(route, parameters, type_name, referenced)
    return operations


def _operation(
    route: Route, action: str, parameters: list[Object], response_type: str, referenced: set[str], body_type: str = ""
) -> Object:
    """Build an OpenAPI operation. ``response_type`` and ``body_type`` are definition names; "" means no request body."""
    status = "201" if action == "post" else "200"
    operation: Object = {
        "tags": [f"{route.group.partition('.')[0] or 'core'}_{route.version}"],
        "parameters": parameters,
        "responses": {status: {"description": "OK", "content": {JSON: {"schema": _reference(response_type, referenced, route.is_custom)}}}},
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": {"group": route.group, "version": route.version, "kind": route.kind},
    }
    if body_type:
        required = body_type != f"{META}DeleteOptions"
        operation["requestBody"] = {"content": {JSON: {"schema": _reference(body_type, referenced, route.is_custom)}}, "required": required}
    return operation


def _patch_operation(route: Route, item_parameters: list[Object], response_type: str, referenced: set[str]) -> Object:
    parameters = [*item_parameters, *WRITE_PARAMETERS, _parameter("force", "boolean")]
    operation = _operation(route, "patch", parameters, response_type, referenced)
    # kubectl chooses among the patch types listed here. Custom resources have no merge keys, so they get no strategic merge patch.
    offered = [media for media in PATCH_TYPES if "strategic" not in media or not route.is_custom]
    content = {media: {"schema": {"type": "array", "items": {"type": "object"}} if "json-patch" in media else {"type": "object"}}
               for media in offered}  # fmt: skip
    operation["requestBody"] = {"content": content, "required": True}
    return operation


def schema_of(group: str, version: str, kind: str, custom: bool = False) -> str:
    """Return the name of a kind's OpenAPI definition, such as ``io.k8s.api.apps.v1.Deployment``."""
    if custom:
        return f"{'.'.join(reversed(group.split('.')))}.{version}.{kind}"
    if group in ("apiextensions.k8s.io", "apiregistration.k8s.io"):
        component = "apiextensions-apiserver" if group.startswith("apiext") else "kube-aggregator"
        return f"io.k8s.{component}.pkg.apis.{group.partition('.')[0]}.{version}.{kind}"
    return f"io.k8s.api.{group.partition('.')[0] or 'core'}.{version}.{kind}"


def _reference(name: str, referenced: set[str], custom: bool) -> Object:
    if definition(name) is None:
        return {"$ref": REFERENCE + name} if custom else {"type": "object"}
    referenced.add(name)
    return {"$ref": REFERENCE + name}


# -- schemas --


def schemas(names: set[str], routes: Routes) -> Object:
    """Return the schemas of the named definitions and of all that they reference, sorted by name."""
    found: Object = {}
    pending = sorted(names)
    while pending:
        name = pending.pop()
        if name in found:
            continue
        named_type = definition(name)
        referenced: set[str] = set()
        found[name] = UNION_SCHEMAS.get(name) or (
            _definition_schema(named_type, referenced, routes.release) if named_type is not None else {"type": "object"}
        )
        pending.extend(sorted(referenced - set(found)))
    return dict(sorted(found.items()))


def _definition_schema(type_definition: Definition, referenced: set[str], release: Release) -> Object:
    text = schema.description(type_definition.name)
    result: Object = {"description": text} if text else {}
    if not type_definition.fields:
        return {**result, **(SCALARS.get(type_definition.code) or {"type": "object"})}
    result["type"] = "object"
    result["properties"] = {}
    for name, field in type_definition.fields.items():
        if not is_unknown(type_definition.name, name, release):
            result["properties"][name] = _property(type_definition.name, name, field, referenced, release)
    if type_definition.required:
        result["required"] = [name for name in type_definition.required if name in result["properties"]]
    if type_definition.map_type:
        result["x-kubernetes-map-type"] = type_definition.map_type
    kind = schema.group_version_kind(type_definition.name)
    if kind is not None:
        result["x-kubernetes-group-version-kind"] = [dict(zip(("group", "version", "kind"), kind))]
    return result


def _enum_values(owner: str, name: str, release: Release) -> tuple[str, ...]:
    values = schema.values_of(owner, name)
    gate, gated_value = GATED_ENUM_VALUES.get((owner, name), ("", ""))
    return tuple(sorted({*values, gated_value})) if gate and release.has(gate) else values


def _property(owner: str, name: str, field: Field, referenced: set[str], release: Release) -> Object:
    text = schema.description(owner, name)
    result = _field_schema(field, referenced)
    if "$ref" in result:
        result = {"allOf": [result]}
    values = _enum_values(owner, name, release)
    if values:
        value_lines = "\n".join(f' - `"{value}"`' for value in values)
        text = f"{text}\n\nPossible enum values:\n{value_lines}"
        result["enum"] = list(values)
    if text:
        result = {"description": text, **result}
    if field.list_type:
        result["x-kubernetes-list-type"] = field.list_type
    if field.list_keys:
        result["x-kubernetes-list-map-keys"] = list(field.list_keys)
    if field.map_type:
        result["x-kubernetes-map-type"] = field.map_type
    if field.patch_strategies:
        result["x-kubernetes-patch-strategy"] = ",".join(field.patch_strategies)
    if field.merge_key:
        result["x-kubernetes-patch-merge-key"] = field.merge_key
    return result


def _field_schema(field: Field, referenced: set[str]) -> Object:
    if field.code in "am":  # an array or a map
        assert field.item is not None
        inner = _field_schema(field.item, referenced)
        return {"type": "array", "items": inner} if field.code == "a" else {"type": "object", "additionalProperties": inner}
    if field.code in "qx@":  # a quantity, an int-or-string, or a reference to a definition
        name = {"q": QUANTITY, "x": INT_OR_STRING}.get(field.code, field.ref)
        referenced.add(name)
        return {"$ref": REFERENCE + name}
    return dict(SCALARS.get(field.code, {}))
