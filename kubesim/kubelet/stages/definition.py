"""The CRD of kwok's ``Stage`` (v1alpha1), with the fields of both older and newer kwok releases.

kwok (Kubernetes WithOut Kubelet) simulates nodes and Pods. A Stage selects objects, waits for a delay, and then changes or deletes them.

The keyword arguments of ``object_schema`` are the object's fields, and its optional first argument lists the required ones.
"""

from kubesim.api.crd.build import BOOLEAN, NON_NEGATIVE_INT, STRING, STRING_LIST, STRING_MAP, array_schema, definition, object_schema

REQUIREMENT = {"key": STRING, "operator": STRING, "values": STRING_LIST}
EXPRESSION = object_schema(expression=STRING)
SOURCE = object_schema(expressionFrom=STRING, jq=EXPRESSION, cel=EXPRESSION)
SELECTOR = object_schema(
    matchLabels=STRING_MAP,
    matchAnnotations=STRING_MAP,
    matchExpressions=array_schema(object_schema(**REQUIREMENT, expression=STRING, jq=object_schema(**REQUIREMENT), cel=EXPRESSION)),
)
DELAY = object_schema(
    durationMilliseconds=NON_NEGATIVE_INT, durationFrom=SOURCE, jitterDurationMilliseconds=NON_NEGATIVE_INT, jitterDurationFrom=SOURCE
)
IMPERSONATION = object_schema(("username",), username=STRING)
PATCH = object_schema(
    subresource=STRING, root=STRING, template=STRING, type={**STRING, "enum": ["json", "merge", "strategic"]}, impersonation=IMPERSONATION
)
FINALIZER = array_schema(object_schema(value=STRING))
ACTIONS = {
    "event": object_schema(type=STRING, reason=STRING, message=STRING),
    "finalizers": object_schema(add=FINALIZER, remove=FINALIZER, empty=BOOLEAN),
    "delete": BOOLEAN,
}
NEXT = object_schema(**ACTIONS, patches=array_schema(PATCH), statusTemplate=STRING, statusSubresource=STRING, statusPatchAs=IMPERSONATION)
SPEC = object_schema(
    ("resourceRef",),
    resourceRef=object_schema(("kind",), apiGroup={**STRING, "default": "v1"}, kind=STRING),
    selector=SELECTOR,
    weight=NON_NEGATIVE_INT,
    weightFrom=SOURCE,
    delay=DELAY,
    next=NEXT,
    steps=array_schema(object_schema(**ACTIONS, patch=PATCH)),
    immediateNextStage=BOOLEAN,
)
DEFINITION = definition(
    "Stage",
    "kwok.x-k8s.io",
    "v1alpha1",
    {"spec": SPEC, "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
    namespaced=False,
)
RESOURCE: str = DEFINITION["metadata"]["name"]
