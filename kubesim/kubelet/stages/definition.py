"""The CRD of kwok's ``Stage`` (v1alpha1), with the fields of both older and newer kwok releases.

kwok (Kubernetes WithOut Kubelet) simulates nodes and Pods. A Stage selects objects, waits for a delay, and then changes or deletes them.

The keyword arguments of ``mapping`` are the object's fields, and its optional first argument lists the required ones.
"""

from kubesim.api.crd.build import FLAG, TEXT, TEXT_BY_TEXT, TEXTS, WHOLE, definition, listing, mapping

REQUIREMENT = {"key": TEXT, "operator": TEXT, "values": TEXTS}
EXPRESSION = mapping(expression=TEXT)
SOURCE = mapping(expressionFrom=TEXT, jq=EXPRESSION, cel=EXPRESSION)
SELECTOR = mapping(
    matchLabels=TEXT_BY_TEXT,
    matchAnnotations=TEXT_BY_TEXT,
    matchExpressions=listing(mapping(**REQUIREMENT, expression=TEXT, jq=mapping(**REQUIREMENT), cel=EXPRESSION)),
)
DELAY = mapping(durationMilliseconds=WHOLE, durationFrom=SOURCE, jitterDurationMilliseconds=WHOLE, jitterDurationFrom=SOURCE)
IMPERSONATION = mapping(("username",), username=TEXT)
PATCH = mapping(
    subresource=TEXT, root=TEXT, template=TEXT, type={**TEXT, "enum": ["json", "merge", "strategic"]}, impersonation=IMPERSONATION
)
FINALIZER = listing(mapping(value=TEXT))
ACTIONS = {
    "event": mapping(type=TEXT, reason=TEXT, message=TEXT),
    "finalizers": mapping(add=FINALIZER, remove=FINALIZER, empty=FLAG),
    "delete": FLAG,
}
NEXT = mapping(**ACTIONS, patches=listing(PATCH), statusTemplate=TEXT, statusSubresource=TEXT, statusPatchAs=IMPERSONATION)
SPEC = mapping(
    ("resourceRef",),
    resourceRef=mapping(("kind",), apiGroup={**TEXT, "default": "v1"}, kind=TEXT),
    selector=SELECTOR,
    weight=WHOLE,
    weightFrom=SOURCE,
    delay=DELAY,
    next=NEXT,
    steps=listing(mapping(**ACTIONS, patch=PATCH)),
    immediateNextStage=FLAG,
)
DEFINITION = definition(
    "Stage",
    "kwok.x-k8s.io",
    "v1alpha1",
    {"spec": SPEC, "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
    namespaced=False,
)
RESOURCE: str = DEFINITION["metadata"]["name"]
