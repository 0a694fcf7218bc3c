"""What a CustomResourceDefinition may not say: its schema, its versions, and what stands beside them."""

from typing import Any

import pytest

from kubesim.api.kinds.customresourcedefinition import STRATEGY

Object = dict[str, Any]
TEXT: Object = {"type": "string"}
LIST: Object = {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"]}
KEYED: Object = {"type": "object", "properties": {"k": {**TEXT, "nullable": True}}}
SCALE = {"specReplicasPath": ".spec.r", "statusReplicasPath": ".status.r"}


def errors(schema: Object, version: Object | None = None, **spec: Any) -> list[str]:
    """What is wrong with a definition of one version, without the path of its schema."""
    served = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object", **schema}}, **(version or {})}
    given = {"group": "x.io", "scope": "Cluster", "names": {"plural": "as", "kind": "A"}, "versions": [served], **spec}
    made = STRATEGY.prepare_create(STRATEGY.default({"metadata": {"name": "as.x.io"}, "spec": given}))
    found = [f"{error.field}: {error.message}" for error in STRATEGY.validate(made)]
    return [text.removeprefix("spec.validation.openAPIV3Schema.").removeprefix("spec.") for text in found]


SCHEMAS = [
    ({"nullable": True}, ["nullable: Forbidden: nullable cannot be true at the root"]),
    ({"properties": {"a": {"$ref": "#/x"}, "b": {}}}, ["properties[a].$ref: Forbidden: $ref is not supported"]),
    ({"properties": {"a": {"type": "array", "items": [TEXT]}}},
     ["properties[a].items: Forbidden: items must be a schema object and not an array"]),
    ({"x-kubernetes-preserve-unknown-fields": False},
     ["x-kubernetes-preserve-unknown-fields: Invalid value: false: must be true or undefined"]),
    ({"properties": {"metadata": {"type": "object", "properties": {"name": {**TEXT, "default": "x"}}}}},
     ["properties[metadata].properties[name].default: Forbidden: must not be set in top-level metadata"]),
    ({"properties": {"a": {**LIST, "items": {**KEYED, "nullable": True}}}},
     ["properties[a].items.nullable: Forbidden: cannot be nullable when x-kubernetes-list-type is map",
      "properties[a].items.properties[k].default: Required value: this property is in x-kubernetes-list-map-keys, so it must have a "
      "default or be a required property",
      "properties[a].items.properties[k].nullable: Forbidden: this property is in x-kubernetes-list-map-keys, so it cannot be nullable"]),
]  # fmt: skip


@pytest.mark.parametrize(("schema", "expected"), SCHEMAS, ids=[row[1][0].partition(":")[0] for row in SCHEMAS])
def test_schemas(schema: Object, expected: list[str]) -> None:
    assert errors(schema) == expected


VERSIONS = [
    ({"subresources": {"scale": {**SCALE, "labelSelectorPath": ".spec.s"}}}, []),
    ({"additionalPrinterColumns": [{"name": "a", "type": "string", "jsonPath": ".a[?(@.x>5)]"}]}, []),
    ({"deprecationWarning": "x"}, ['versions[0].deprecationWarning: Invalid value: "x": can only be set for deprecated versions']),
    ({"selectableFields": [{"jsonPath": ".a"}]}, []),
    ({"selectableFields": [{"jsonPath": each} for each in (".z", "a", ".a", ".a")]},
     ['selectableFields[0].jsonPath: Invalid value: ".z": is an invalid path: does not refer to a valid field',
      'selectableFields[1].jsonPath: Invalid value: "a": is an invalid path: expected [ or . but got: a',
      'selectableFields[3].jsonPath: Duplicate value: ".a"']),
]  # fmt: skip


@pytest.mark.parametrize(("version", "expected"), VERSIONS, ids=str)
def test_versions(version: Object, expected: list[str]) -> None:
    assert errors({"properties": {"a": TEXT}}, version) == expected


def test_conversion() -> None:
    assert errors({}, conversion={"strategy": "Webhook"}) == [
        "conversion.webhookClientConfig: Required value: required when strategy is set to Webhook",
        "conversion.conversionReviewVersions: Required value",
    ]
    webhook = {"clientConfig": {"url": "https://x"}, "conversionReviewVersions": ["v2"]}
    assert errors({}, conversion={"strategy": "Webhook", "webhook": webhook}) == [
        'conversion.conversionReviewVersions: Invalid value: ["v2"]: must include at least one of v1, v1beta1'
    ]
