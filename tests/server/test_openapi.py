"""OpenAPI: enumerated fields, and version 2 in gnostic's protobuf, read back with a decoder of three lines."""

from collections.abc import Iterator

import pytest

from kubesim.api import data
from kubesim.api.schema import definition, values_of
from kubesim.server.apiserver.discovery.custom_schemas import custom_schemas
from kubesim.server.apiserver.discovery.openapi import OpenApi
from kubesim.server.apiserver.discovery.openapi_protobuf import version_2_protobuf
from kubesim.server.embedded import Embedded
from tests.server.door import Door

DEPLOYMENT_STRATEGY = "io.k8s.api.apps.v1.DeploymentStrategy"


def fields(data: bytes) -> Iterator[tuple[int, bytes]]:
    """The length-delimited and varint fields of a message: (number, bytes)."""
    at = 0

    def varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte = data[at]
            at += 1
            value |= (byte & 127) << shift
            if byte < 128:
                return value
            shift += 7

    while at < len(data):
        key = varint()
        length = varint()
        if key & 7 == 2:
            yield key >> 3, data[at : at + length]
            at += length
        else:
            yield key >> 3, b"%d" % length


def named(data: bytes, number: int) -> dict[str, bytes]:
    """A list of named values as a dict."""
    return {dict(fields(each))[1].decode(): dict(fields(each))[2] for key, each in fields(data) if key == number}


def test_version_2_holds_definitions_paths_and_extensions() -> None:
    schema = {
        "type": "object",
        "required": ["a"],
        "properties": {"a": {"type": "string", "enum": ["x"]}, "b": {"type": "array", "items": {"$ref": "#/definitions/B"}}},
        "x-kubernetes-group-version-kind": [{"kind": "A"}],
    }
    operation = {"parameters": [{"in": "query", "name": "dryRun", "type": "string"}], "consumes": ["application/json"]}
    document = {
        "swagger": "2.0",
        "info": {"title": "K", "version": "v1"},
        "paths": {"/p": {"patch": operation}},
        "definitions": {"A": schema},
    }
    top = dict(fields(version_2_protobuf(document)))
    assert (top[1], dict(fields(top[2]))) == (b"2.0", {1: b"K", 2: b"v1"})
    patched = dict(fields(dict(fields(named(top[8], 2)["/p"]))[8]))
    assert patched[7] == b"application/json"
    query = dict(fields(dict(fields(dict(fields(dict(fields(patched[8]))[1]))[2]))[3]))
    assert query == {2: b"query", 4: b"dryRun", 6: b"string"}
    found = named(top[9], 1)["A"]
    assert dict(fields(found))[19] == b"a"
    properties = named(dict(fields(found))[25], 1)
    assert dict(fields(dict(fields(properties["a"]))[20])) == {2: b'"x"'}
    assert dict(fields(dict(fields(dict(fields(properties["b"]))[23]))[1])) == {1: b"#/definitions/B"}
    assert named(found, 31) == {"x-kubernetes-group-version-kind": b'\x12\x0e[{"kind":"A"}]'}


def test_enumerated_fields_exist_and_their_values_are_sorted() -> None:
    for field, values in data.load("documentation")["enums"].items():
        name, _, last = field.rpartition(".")
        known = definition(name)
        assert known is not None, name
        assert known.fields[last].code == "s", field
        assert list(values) == sorted(set(values)), field
    assert values_of(DEPLOYMENT_STRATEGY, "type") == ("Recreate", "RollingUpdate")
    assert values_of(DEPLOYMENT_STRATEGY, "rollingUpdate") == ()


@pytest.mark.slow
@pytest.mark.parametrize(("version", "added"), [("1.36", []), ("1.38", ["Recreate"])])
def test_the_schema_lists_the_update_strategies_that_the_version_accepts(version, added):
    with Embedded(nodes=0, kubernetes_version=version) as served:
        schemas = served.client.get("/openapi/v3/apis/apps/v1")["components"]["schemas"]
    strategy = schemas["io.k8s.api.apps.v1.StatefulSetUpdateStrategy"]
    assert strategy["properties"]["type"]["enum"] == ["OnDelete", *added, "RollingUpdate"]


def test_a_controller_writes_as_the_program_that_it_is_part_of(door: Door) -> None:
    door.server.fields.managers["job-controller"] = "kube-controller-manager"
    from kubesim.apiserver.requests import create

    made = create("configmaps", "default", {"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "c"}, "data": {"a": "b"}})
    made.user = "job-controller"
    assert [entry["manager"] for entry in door.server.call(made)["metadata"]["managedFields"]] == ["kube-controller-manager"]


def test_a_custom_resource_is_one_by_its_route_not_by_the_name_of_its_group() -> None:
    from kubesim.server.apiserver.discovery.custom_routes import route_of
    from kubesim.server.apiserver.discovery.openapi import OpenApi
    from kubesim.server.apiserver.discovery.routes import Routes

    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": {"a": {"type": "string"}}}}}
    row = {"group": "gateway.networking.k8s.io", "version": "v1", "kind": "Gateway", "plural": "gateways", "singular": "gateway",
           "namespaced": True, "verbs": ["get", "list", "create"], "subresources": {}, "schema": schema, "definition": "g"}  # fmt: skip
    routes = Routes()
    routes.groups = [*routes.groups, {"name": row["group"], "versions": [{"groupVersion": f"{row['group']}/v1", "version": "v1"}]}]
    routes.add(route_of(row))
    document = OpenApi(routes)._v3_document("apis/gateway.networking.k8s.io/v1")
    name = "io.k8s.networking.gateway.v1.Gateway"
    properties = document["components"]["schemas"][name]["properties"]
    assert properties["spec"]["properties"] == {"a": {"type": "string"}}
    assert properties["metadata"]["description"].startswith("Standard object's metadata.")
    path = document["paths"]["/apis/gateway.networking.k8s.io/v1/namespaces/{namespace}/gateways/{name}"]
    assert path["get"]["responses"]["200"]["content"]["application/json"]["schema"] == {"$ref": f"#/components/schemas/{name}"}


def test_version_2_is_not_sent_to_a_client_that_has_it(door: Door) -> None:
    door.app.pages.openapi = OpenApi(door.app.routes)
    known = {"If-None-Match": door.ask("GET", "/openapi/v2").headers["etag"][0]}
    assert door.ask("GET", "/openapi/v2", headers=known).status == 304
    assert door.ask("GET", "/openapi/v2", headers={"If-None-Match": '"0"'}).status == 200


def test_version_2_says_nothing_of_a_resource_that_keeps_unknown_fields() -> None:
    schema = {"type": "object", "description": "Anything.", "x-kubernetes-preserve-unknown-fields": True}
    entry = {"group": "a.example", "version": "v1", "kind": "Widget", "plural": "widgets", "schema": schema}
    assert custom_schemas("Widget", entry, is_version_2=True)["Widget"].keys() == {"type", "x-kubernetes-group-version-kind"}
