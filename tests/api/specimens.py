"""One good object of each kind whose validation is tested by table, and ways to spoil it."""

import copy
from typing import Any

from kubesim.api.kinds import KINDS
from kubesim.api.kinds.parts import validation

Object = dict[str, Any]
CONTAINER: Object = {"name": "c", "image": "i"}
TEMPLATE: Object = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [CONTAINER]}}
SELECTOR: Object = {"matchLabels": {"a": "b"}}
_CLUSTER_WIDE = {"name": "x"}
_NAMESPACED = {"name": "x", "namespace": "ns"}
JOB_TEMPLATE: Object = {"spec": {"containers": [CONTAINER], "restartPolicy": "Never"}}
RULE: Object = {"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
WEBHOOK: Object = {
    "name": "a.b.c",
    "clientConfig": {"url": "https://x/y"},
    "rules": [RULE],
    "sideEffects": "None",
    "admissionReviewVersions": ["v1"],
}

GOOD: dict[str, Object] = {
    "services": {"spec": {"ports": [{"port": 80}], "selector": {"a": "b"}}},
    "endpointslices.discovery.k8s.io": {"addressType": "IPv4", "endpoints": [{"addresses": ["10.4.0.4"]}], "ports": [{"port": 80}]},
    "deployments.apps": {"spec": {"selector": SELECTOR, "template": TEMPLATE}},
    "replicasets.apps": {"spec": {"selector": SELECTOR, "template": TEMPLATE}},
    "statefulsets.apps": {"spec": {"serviceName": "s", "selector": SELECTOR, "template": TEMPLATE}},
    "daemonsets.apps": {"spec": {"selector": SELECTOR, "template": TEMPLATE}},
    "jobs.batch": {"spec": {"template": JOB_TEMPLATE}},
    "cronjobs.batch": {"spec": {"schedule": "@daily", "jobTemplate": {"spec": {"template": JOB_TEMPLATE}}}},
    "podtemplates": {"template": TEMPLATE},
    "configmaps": {"data": {"a": "b"}},
    "pods": {"spec": {"containers": [CONTAINER]}},
    "persistentvolumeclaims": {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}},
    "persistentvolumes": {"spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/x"}}},
    "resourcequotas": {"spec": {"hard": {"pods": "1"}}},
    "limitranges": {"spec": {"limits": [{"type": "Container", "max": {"cpu": "1"}}]}},
    "secrets": {"data": {"a": "Yg=="}},
    "endpoints": {"subsets": [{"addresses": [{"ip": "10.4.0.4"}], "ports": [{"port": 80}]}]},
    "storageclasses.storage.k8s.io": {"provisioner": "example.com/disks"},
    "horizontalpodautoscalers.autoscaling": {
        "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}, "maxReplicas": 3}
    },
    "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io": {
        "spec": {"type": "Limited", "limited": {"limitResponse": {"type": "Queue", "queuing": {}}}}
    },
    "validatingwebhookconfigurations.admissionregistration.k8s.io": {"webhooks": [WEBHOOK]},
    "mutatingwebhookconfigurations.admissionregistration.k8s.io": {"webhooks": [WEBHOOK]},
    "validatingadmissionpolicies.admissionregistration.k8s.io": {
        "spec": {"matchConstraints": {"resourceRules": [RULE]}, "validations": [{"expression": "true"}]}
    },
    "mutatingadmissionpolicies.admissionregistration.k8s.io": {
        "spec": {
            "matchConstraints": {"resourceRules": [RULE]},
            "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'remove'}]"}}],
        }
    },
    "validatingadmissionpolicybindings.admissionregistration.k8s.io": {"spec": {"policyName": "p", "validationActions": ["Deny"]}},
    "flowschemas.flowcontrol.apiserver.k8s.io": {
        "spec": {
            "priorityLevelConfiguration": {"name": "p"},
            "rules": [
                {"subjects": [{"kind": "Group", "group": {"name": "g"}}], "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}]}
            ],
        }
    },
    "certificatesigningrequests.certificates.k8s.io": {
        "spec": {"request": "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0K", "signerName": "example.com/x", "usages": ["client auth"]}
    },
    "events": {"involvedObject": {"kind": "Pod", "name": "p", "namespace": "ns"}, "reason": "R", "message": "m", "type": "Normal"},
    "csidrivers.storage.k8s.io": {"spec": {}},
    "csinodes.storage.k8s.io": {"spec": {"drivers": [{"name": "d.io", "nodeID": "n"}]}},
    "priorityclasses.scheduling.k8s.io": {"value": 1000},
    "servicecidrs.networking.k8s.io": {"spec": {"cidrs": ["10.0.0.0/24"]}},
    "volumeattachments.storage.k8s.io": {"spec": {"attacher": "d.io", "source": {"persistentVolumeName": "v"}, "nodeName": "n"}},
    "volumeattributesclasses.storage.k8s.io": {"driverName": "d.io", "parameters": {"a": "b"}},
    "nodes": {"spec": {}},
    "poddisruptionbudgets.policy": {"spec": {"minAvailable": 1, "selector": SELECTOR}},
    "resourceclaims.resource.k8s.io": {"spec": {"devices": {"requests": [{"name": "a", "exactly": {"deviceClassName": "c"}}]}}},
    "resourceslices.resource.k8s.io": {
        "spec": {"driver": "d.io", "allNodes": True, "pool": {"name": "p", "resourceSliceCount": 1}, "devices": [{"name": "a"}]}
    },
    "ingresses.networking.k8s.io": {"spec": {"defaultBackend": {"service": {"name": "s", "port": {"number": 80}}}}},
    "networkpolicies.networking.k8s.io": {"spec": {"podSelector": {}, "ingress": [{"from": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}]}},
    "apiservices.apiregistration.k8s.io": {
        "metadata": {"name": "v1.example.com", "uid": "u1", "resourceVersion": "1"},
        "spec": {"group": "example.com", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 10},
    },
}


def good(resource: str, changes: Object | None = None) -> Object:
    """A good object of a resource, defaulted as the server does it after ``changes``: paths with dots to values; None takes away."""
    kind = KINDS.by_resource(resource)
    metadata = {**(_NAMESPACED if kind.namespaced else _CLUSTER_WIDE), "uid": "u1", "resourceVersion": "1"}
    obj = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, **GOOD[resource]}
    return kind.default(spoiled(obj, changes or {}))


def created(resource: str, changes: Object | None = None) -> Object:
    """The same as it would be stored."""
    return KINDS.by_resource(resource).prepare_create(good(resource, changes))


def spoiled(obj: Object, changes: Object) -> Object:
    """A copy with some values changed; a path is the names and indices to it with dots between, ``\\`` stands for a dot in a name."""
    obj = copy.deepcopy(obj)
    for path, value in changes.items():
        *inner, last = [step.replace("\\", ".") for step in path.split(".")]
        at: Any = obj
        for step in inner:
            at = at[int(step)] if isinstance(at, list) else at.setdefault(step, {})
        if isinstance(at, list):
            at[int(last) : int(last) + 1] = [value]
        elif value is None:
            at.pop(last, None)
        else:
            at[last] = value
    return obj


def create_errors(resource: str, changes: Object) -> list[str]:
    """What the kind has against a good object with some values changed, as ``field: message``."""
    kind = KINDS.by_resource(resource)
    obj = created(resource, changes)
    return [f"{error.field}: {error.message}" for error in validation.create_errors(kind, obj)]


def change_errors(resource: str, changes: Object, before: Object | None = None) -> list[str]:
    """What the kind has against an update of a good object (with ``before`` changed) to one with ``changes``."""
    kind = KINDS.by_resource(resource)
    old = created(resource, before)
    new = kind.prepare_update(kind.default(spoiled(old, changes)), old)
    return [f"{error.field}: {error.message}" for error in validation.update_errors(kind, new, old)]
