"""What a server has against a Pod, by table: one good Pod, what is changed of it, and the answer in upstream's words and order.

The facts are those of pkg/apis/core/validation/validation.go and its test tables. Where upstream names a field oddly (a list without
its index, a misspelt name), so do the tables.
"""

from typing import Any

import pytest

from tests.api.specimens import Object, change_errors, create_errors, created

REQUIRED = "Required value"
SUBDOMAIN = 'Invalid value: "{}": a lowercase RFC 1123 subdomain must consist'
C = "spec.containers[0]"
V = "spec.volumes[0]"
MODE = "must be a number between 0 and 0777 (octal), both inclusive"


def agree(changes: Object, expected: list[str]) -> None:
    """Each error begins as expected: the tails of long texts are left out of the tables."""
    found = create_errors("pods", changes)
    assert [text[: len(head)] for text, head in zip(found, expected)] == expected
    assert len(found) == len(expected), found


VOLUMES: list[tuple[Object, list[str]]] = [
    ({"emptyDir": {}, "hostPath": {"path": "/x"}}, ["hostPath: Forbidden: may not specify more than 1 volume type"]),
    ({"emptyDir": {}, "downwardAPI": {}}, ["downwarAPI: Forbidden: may not specify more than 1 volume type"]),
    ({"hostPath": {"path": "/a/../b"}}, ["hostPath.path: Invalid value: \"/a/../b\": must not contain '..'"]),
    ({"gitRepo": {"directory": "/a"}}, [f"gitRepo.repository: {REQUIRED}", 'gitRepo.directory: Invalid value: "/a": must be a relative']),
    (
        {"gcePersistentDisk": {"partition": 256}},
        [f"persistentDisk.pdName: {REQUIRED}", "persistentDisk.partition: Invalid value: 256: must be between 1 and 255, inclusive"],
    ),
    ({"secret": {"secretName": "s", "defaultMode": 512}}, [f"secret.defaultMode: Invalid value: 512: {MODE}"]),
    (
        {"configMap": {"name": "c", "items": [{"key": "", "path": "..x"}]}},
        [f"configMap.items[0].key: {REQUIRED}", "configMap.items[0].path: Invalid value: \"..x\": must not start with '..'"],
    ),
    ({"nfs": {"server": "s", "path": "x"}}, ['nfs.path: Invalid value: "x": must be an absolute path']),
    (
        {"iscsi": {"targetPortal": "1.2.3.4", "iqn": "iqn", "lun": 256}},
        ['iscsi.iqn: Invalid value: "iqn": must be valid format', "iscsi.lun: Invalid value: 256: must be between 0 and 255, inclusive"],
    ),
    ({"fc": {"targetWWNs": ["a"]}}, [f"fc.lun: {REQUIRED}: lun is required if targetWWNs is specified"]),
    (
        {"flexVolume": {"driver": "d", "options": {"kubernetes.io/x": "y"}}},
        ['flexVolume.options[kubernetes.io/x]: Invalid value: "kubernetes.io/x": kubernetes.io and k8s.io namespaces are reserved'],
    ),
    ({"csi": {"driver": ""}}, [f"csi.driver: {REQUIRED}"]),
    ({"csi": {"driver": "d", "nodePublishSecretRef": {}}}, [f"csi.nodePublishSecretRef.name: {REQUIRED}"]),
    (
        {"downwardAPI": {"items": [{"path": "a"}, {"path": "b", "fieldRef": {"fieldPath": "status.podIP"}}]}},
        [
            f"downwardAPI: {REQUIRED}: one of fieldRef and resourceFieldRef is required",
            'downwardAPI.fieldRef.fieldPath: Unsupported value: "status.podIP": supported values: "metadata.annotations"',
        ],
    ),
    (
        {"downwardAPI": {"items": [{"path": "a", "resourceFieldRef": {"resource": "limits.cpu"}}]}},
        [f"downwardAPI.resourceFieldRef.containerName: {REQUIRED}"],
    ),
    (
        {"projected": {"sources": [{"secret": {"name": "s", "items": [{"key": "a", "path": "p"}, {"key": "b", "path": "p"}]}}]}},
        ['projected: Invalid value: "s": conflicting duplicate paths'],
    ),
    (
        {"projected": {"sources": [{"secret": {"name": "s"}, "configMap": {"name": "c"}}]}},
        ["projected.sources[0]: Forbidden: may not specify more than 1 volume type per source"],
    ),
    (
        {"projected": {"sources": [{"clusterTrustBundle": {"path": "p"}}]}},
        [f"projected.sources[0].clusterTrustBundle: {REQUIRED}: either name or signerName must be specified"],
    ),
    ({"ephemeral": {}}, [f"ephemeral.volumeClaimTemplate: {REQUIRED}"]),
    (
        {"ephemeral": {"volumeClaimTemplate": {"metadata": {"name": "x"}, "spec": {"accessModes": ["ReadWriteOnce"]}}}},
        [
            "ephemeral.volumeClaimTemplate.metadata.name: Forbidden: cannot be set",
            f"ephemeral.volumeClaimTemplate.spec.resources[storage]: {REQUIRED}",
        ],
    ),
    ({"image": {"reference": "r", "pullPolicy": "X"}}, ['image.pullPolicy: Unsupported value: "X": supported values: "Always"']),
]


@pytest.mark.parametrize(("source", "expected"), VOLUMES, ids=str)
def test_volumes(source: Object, expected: list[str]) -> None:
    agree({"spec.volumes": [{"name": "v", **source}]}, [f"{V}.{text}" for text in expected])


def test_an_image_volume_of_a_pod_says_which_image() -> None:
    agree({"spec.volumes": [{"name": "v", "image": {}}]}, [f"{V}.image.reference: {REQUIRED}"])


CONTAINERS: list[tuple[str, Any, list[str]]] = [
    ("image", " i", ['image: Invalid value: " i": must not have leading or trailing whitespace']),
    ("env", [{"name": "a=b", "value": "1"}], ['env[0].name: Invalid value: "a=b": a valid environment variable name must consist']),
    ("env", [{"name": "a", "valueFrom": {"secretKeyRef": {"key": "k"}}}], [f"env[0].valueFrom.secretKeyRef.name: {SUBDOMAIN.format('')}"]),
    (
        "env",
        [{"name": "a", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels"}}}],
        ['env[0].valueFrom.fieldRef.fieldPath: Unsupported value: "metadata.labels": supported values: "metadata.name", "metadata.nam'],
    ),
    (
        "env",
        [{"name": "a", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['a b']"}}}],
        ["env[0].valueFrom.fieldRef: Invalid value: \"a b\": name part must consist"],
    ),
    (
        "env",
        [{"name": "a", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu", "divisor": "2"}}}],
        ["env[0].valueFrom.resourceFieldRef.divisor: Invalid value: \"limits.cpu\": only divisor's values 1m and 1 are supported with"],
    ),
    (
        "env",
        [{"name": "a", "valueFrom": {"fileKeyRef": {"key": "k", "volumeName": "v", "path": "p"}}}],
        ['env[0].valueFrom.fileKeyRef.volumeName: Not found: "v"'],
    ),
    ("envFrom", [{"prefix": "p"}], ['envFrom: Invalid value: "": must specify one of: `configMapRef` or `secretRef`']),
    ("volumeMounts", [{"name": "", "mountPath": ""}],
     [f"volumeMounts[0].name: {REQUIRED}", 'volumeMounts[0].name: Not found: ""', f"volumeMounts[0].mountPath: {REQUIRED}"]),
    ("volumeDevices", [{"name": "x", "devicePath": "/a/.."}],
     ['volumeDevices[0].name: Not found: "x"', 'volumeDevices[0].devicePath: Invalid value: "/a/..": can not contain backsteps']),
    ("resizePolicy", [{"resourceName": "disk", "restartPolicy": "X"}],
     ['resizePolicy: Unsupported value: "disk": supported values: "cpu", "memory"', 'resizePolicy: Unsupported value: "X": supported']),
    ("restartPolicy", "X", ['restartPolicy: Unsupported value: "X": supported values: "Always", "Never", "OnFailure"']),
    ("restartPolicyRules", [{"action": "Restart", "exitCodes": {"operator": "In", "values": [1]}}],
     [f"restartPolicy: {REQUIRED}: must specify restartPolicy when restart rules are used"]),
    ("lifecycle", {"preStop": {"sleep": {"seconds": 31}}},
     ["lifecycle.preStop.sleep: Invalid value: 31: must be non-negative and less than terminationGracePeriodSeconds (30)"]),
    ("livenessProbe", {"httpGet": {"port": 80, "httpHeaders": [{"name": "a b"}]}},
     ['livenessProbe.httpGet.httpHeaders: Invalid value: "a b": a valid HTTP header must consist of alphanumeric characters or \'-\'']),
    ("livenessProbe", {"httpGet": {"port": 80}, "exec": {"command": ["x"]}},
     ["livenessProbe.httpGet: Forbidden: may not specify more than 1 handler type"]),
    ("resources", {"limits": {"hugepages-2Mi": "3Mi", "cpu": "1"}},
     ['resources.limits[hugepages-2Mi]: Invalid value: "3Mi": 3Mi is not positive integer multiple of hugepages-2Mi'] * 1
     + ['resources.requests[hugepages-2Mi]: Invalid value: "3Mi": 3Mi is not positive integer multiple of hugepages-2Mi']),
    ("securityContext", {"procMount": "Unmasked"}, ['securityContext.procMount: Invalid value: "Unmasked": `hostUsers` must be false']),
    ("securityContext", {"appArmorProfile": {"type": "Localhost"}},
     [f"securityContext.appArmorProfile.localhostProfile: {REQUIRED}: must be set when AppArmor type is Localhost"]),
]  # fmt: skip


@pytest.mark.parametrize(("name", "value", "expected"), CONTAINERS, ids=str)
def test_containers(name: str, value: Any, expected: list[str]) -> None:
    agree({f"spec.containers.0.{name}": value}, [f"{C}.{text}" for text in expected])


SPECS: list[tuple[Object, list[str]]] = [
    (
        {"initContainers": [{"name": "i", "image": "i", "livenessProbe": {"exec": {"command": ["x"]}}}]},
        ["spec.initContainers[0].livenessProbe: Forbidden: may not be set for init containers without restartPolicy=Always"],
    ),
    (
        {"resourceClaims": [{"name": "a", "resourceClaimName": "x"}, {"name": "a", "resourceClaimName": "y"}]},
        ['spec.resourceClaims[1].name: Duplicate value: "a"'],
    ),
    ({"hostUsers": False, "hostPID": True}, ["spec.HostPID: Forbidden: when `hostUsers` is false"]),
    ({"os": {"name": "plan9"}}, ['spec.os: Unsupported value: "plan9": supported values: "linux", "windows"']),
    (
        {"dnsConfig": {"searches": ["a..b"], "options": [{}]}},
        ['spec.dnsConfig.searches[0]: Invalid value: "a..b"', f"spec.dnsConfig.options[0]: {REQUIRED}: must not be empty"],
    ),
    (
        {"hostNetwork": True, "securityContext": {"sysctls": [{"name": "net.core.somaxconn", "value": "1"}]}},
        ["spec.securityContext.sysctls[0].name: Invalid value: \"net.core.somaxconn\": may not be specified when 'hostNetwork' is true"],
    ),
    ({"hostAliases": [{"ip": "1.2.3.4", "hostnames": ["a", "B"]}]}, [f"spec.hostAliases[0].hostnames[1]: {SUBDOMAIN.format('B')}"]),
    ({"preemptionPolicy": "X"}, ['spec.preemptionPolicy: Unsupported value: "X": supported values: "PreemptLowerPriority", "Never"']),
    (
        {"resources": {"limits": {"cpu": "1"}, "requests": {"cpu": "1"}}, "containers": [{
            "name": "c", "image": "i", "resources": {"requests": {"cpu": "2"}}}]},
        ['spec.resources.requests[cpu]: Invalid value: "1": must be greater than or equal to aggregate container requests of 2'],
    ),
    ({"os": {"name": "linux"}, "securityContext": {"windowsOptions": {}}},
     ["spec.securityContext.windowsOptions: Forbidden: windows options cannot be set for a linux pod"]),
    ({"os": {"name": "windows"}, "hostPID": True, "hostIPC": False, "securityContext": {"fsGroup": 0}, "containers": [{
        "name": "c", "image": "i", "securityContext": {"runAsUser": 1}}]},
     ["spec.hostPID: Forbidden: cannot be set for a windows pod", "spec.securityContext.fsGroup: Forbidden: cannot be set for a",
      "spec.containers[0].securityContext.runAsUser: Forbidden: cannot be set for a windows pod"]),
    ({"nodeName": "n", "schedulingGates": [{"name": "a"}]},
     ["spec.nodeName: Forbidden: cannot be set until all schedulingGates have been cleared"]),
    ({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
        {"matchExpressions": [{"key": "a", "operator": "In", "values": ["b c"]}]}]}}}},
     ["spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].values[0]: "
      'Invalid value: "b c": a valid label must be an empty string or consist of']),
    (
        {"resources": {"requests": {"cpu": "1"}}, "containers": [{
            "name": "c", "image": "i", "resources": {"requests": {"memory": "2Gi"}}}]},
        [],  # the Pod says nothing of memory as a whole
    ),
]  # fmt: skip


@pytest.mark.parametrize(("spec", "expected"), SPECS, ids=str)
def test_specs(spec: Object, expected: list[str]) -> None:
    agree({f"spec.{name}": value for name, value in spec.items()}, expected)


def test_a_template_may_have_what_only_a_pod_may_not() -> None:
    template = {"spec.template.spec.containers.0.image": " i", "spec.template.spec.hostNetwork": True,
                "spec.template.spec.containers.0.ports": [{"containerPort": 80}]}  # fmt: skip
    assert create_errors("deployments.apps", template) == []


GATED: Object = {"spec.schedulingGates": [{"name": "a/b"}], "spec.nodeSelector": {"a": "b"}}
TERMS = "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms"
OLD_TERM: Object = {"matchExpressions": [{"key": "a", "operator": "Exists"}]}
NEW_TERM: Object = {"matchExpressions": [{"key": "a", "operator": "Exists"}, {"key": "b", "operator": "Exists"}]}
UPDATES: list[tuple[Object, Object, list[str]]] = [
    ({}, {"spec.containers.0.image": "j"}, []),
    ({}, {"spec.containers.0.image": ""}, [f"{C}.image: {REQUIRED}"] * 2),
    ({}, {"spec.containers.1": {"name": "d", "image": "i"}}, ["spec.containers: Forbidden: pod updates may not add or remove containers"]),
    ({"spec.activeDeadlineSeconds": 5}, {"spec.activeDeadlineSeconds": 3}, []),
    ({"spec.activeDeadlineSeconds": 5}, {"spec.activeDeadlineSeconds": 7}, ["spec.activeDeadlineSeconds: Invalid value: 7: must be less"]),
    (
        {"spec.activeDeadlineSeconds": 5},
        {"spec.activeDeadlineSeconds": None},
        ["spec.activeDeadlineSeconds: Invalid value: null: must not update from a positive integer to nil value"],
    ),
    ({}, {"spec.tolerations": [{"key": "a", "operator": "Exists"}]}, []),
    (
        {"spec.tolerations": [{"key": "a", "operator": "Exists"}]},
        {"spec.tolerations": [], "spec.hostname": "h"},
        [
            "spec.tolerations: Forbidden: existing toleration can not be modified except its tolerationSeconds",
            "spec: Forbidden: pod updates may not change fields other than `spec.containers[*].image`",
        ],
    ),
    (GATED, {"spec.schedulingGates": []}, []),
    (GATED, {"spec.nodeSelector": {"a": "b", "c": "d"}}, []),
    (GATED, {"spec.nodeSelector": {}}, ["spec.nodeSelector: Invalid value: {}: only additions to spec.nodeSelector are allowed"]),
    ({**GATED, TERMS: [OLD_TERM]}, {TERMS: [NEW_TERM]}, []),
    ({**GATED, TERMS: [NEW_TERM]}, {TERMS: [OLD_TERM]}, [f'{TERMS}[0]: Invalid value: {{"MatchExpressions":[{{"Key":"a","Operator":']),
    ({**GATED, TERMS: [OLD_TERM]}, {TERMS: [OLD_TERM, NEW_TERM]}, [f"{TERMS}: Invalid value: ["]),
    ({}, {"spec.nodeSelector": {"a": "b"}}, ["spec: Forbidden: pod updates may not change fields other than"]),
]


@pytest.mark.parametrize(("before", "changes", "expected"), UPDATES, ids=str)
def test_updates(before: Object, changes: Object, expected: list[str]) -> None:
    found = change_errors("pods", changes, before)
    assert [text[: len(head)] for text, head in zip(found, expected)] == expected
    assert len(found) == len(expected), found


SPREAD: Object = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
OWN_LABELS: list[tuple[str, Object, list[Object] | None, list[str]]] = [
    ("a key of the Pod", {"matchLabelKeys": ["a"], "labelSelector": {}}, [{"key": "a", "operator": "In", "values": ["b"]}], []),
    ("a key that it has not", {"matchLabelKeys": ["c"], "labelSelector": {}}, None, []),
    ("no selector", {"matchLabelKeys": ["a"]}, None, ["matchLabelKeys: Forbidden: must not be specified when labelSelector is not set"]),
    (
        "a key that the selector has",
        {"matchLabelKeys": ["a"], "labelSelector": {"matchLabels": {"a": "b"}}},
        [{"key": "a", "operator": "In", "values": ["b"]}],
        ['Invalid value: "a": exists in both matchLabelKeys and labelSelector'],
    ),
]


@pytest.mark.parametrize(("keys", "expressions", "expected"), [row[1:] for row in OWN_LABELS], ids=[row[0] for row in OWN_LABELS])
def test_a_new_pod_selects_by_its_own_labels(keys: Object, expressions: list[Object] | None, expected: list[str]) -> None:
    at = "spec.topologySpreadConstraints"
    changes = {"metadata.labels": {"a": "b"}, at: [{**SPREAD, **keys}]}
    selector = created("pods", changes)["spec"]["topologySpreadConstraints"][0].get("labelSelector") or {}
    assert selector.get("matchExpressions") == expressions
    agree(changes, [f"{at}[0][0]: {text}" if text.startswith("Invalid") else f"{at}[0].{text}" for text in expected])


def test_an_affinity_term_selects_by_the_own_labels_of_the_pod() -> None:
    term = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"x": "y"}}, "matchLabelKeys": ["a"], "mismatchLabelKeys": ["t"]}
    preferred = [{"weight": 1, "podAffinityTerm": term}]
    changes = {
        "metadata.labels": {"a": "b", "t": "u"},
        "spec.affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution": preferred,
    }
    affinity = created("pods", changes)["spec"]["affinity"]["podAntiAffinity"]
    selector = affinity["preferredDuringSchedulingIgnoredDuringExecution"][0]["podAffinityTerm"]["labelSelector"]
    own, other = {"key": "a", "operator": "In", "values": ["b"]}, {"key": "t", "operator": "NotIn", "values": ["u"]}
    assert selector == {"matchLabels": {"x": "y"}, "matchExpressions": [own, other]}
    agree(changes, [])


COST, MIRROR = "controller.kubernetes.io/pod-deletion-cost", "kubernetes.io/config.mirror"


@pytest.mark.parametrize("cost", ["+10", "008", "x", "2147483648", ""])
def test_a_deletion_costs_a_plain_number(cost: str) -> None:
    text = f'annotations[{COST}]: Invalid value: "{cost}": must be a 32bit integer'
    agree({"metadata.annotations": {COST: cost}}, [f"metadata.{text}"])
    assert create_errors("deployments.apps", {"spec.template.metadata.annotations": {COST: cost}}) == [f"spec.template.{text}"]


def test_only_a_pod_on_a_node_is_a_mirror_and_none_becomes_one() -> None:
    mirror = {"metadata.annotations": {MIRROR: "m"}}
    agree(mirror, [f'metadata.annotations[{MIRROR}]: Invalid value: "m": must set spec.nodeName if mirror pod annotation is set'])
    placed = {"spec.nodeName": "n"}
    agree({**mirror, **placed}, [])
    assert change_errors("pods", mirror, placed) == [f"metadata.annotations[{MIRROR}]: Forbidden: may not add mirror pod annotation"]


def test_a_template_has_no_ephemeral_containers() -> None:
    wrong = create_errors("deployments.apps", {"spec.template.spec.ephemeralContainers": [{"name": "d", "image": "i"}]})
    assert wrong[-1] == "spec.template.spec.ephemeralContainers: Forbidden: ephemeral containers not allowed in pod template"
