"""Validation of a Pod spec, in a Pod and in a template. Upstream: ValidatePodSpec in pkg/apis/core/validation/validation.go.

Not checked here: Windows options, and what admission decides (privileged containers, priority classes, RuntimeClass overhead).
"""

import re
from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import choice_errors, id_errors, required_text_errors, text_errors
from kubesim.api.kinds.parts.container_validation import armor_errors, containers_errors, padded_image_errors, seccomp_errors
from kubesim.api.kinds.parts.placement_validation import affinity_errors, gate_errors, spread_errors, toleration_errors
from kubesim.api.kinds.parts.resource_validation import pod_resources_errors, requirements_errors
from kubesim.api.kinds.parts.system_validation import each_container, system_errors
from kubesim.api.kinds.parts.volume_validation import volumes_errors
from kubesim.api.memo import IdentityMemo
from kubesim.types import Object

RESTART_POLICIES = ("Always", "OnFailure", "Never")
DNS_POLICIES = ("ClusterFirstWithHostNet", "ClusterFirst", "Default", "None")
_SYSCTL = re.compile(r"([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?\Z")
_SYSCTL_WRONG = "must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
SEARCHES_SIZE_MAX = 2048
_DEADLINE_WRONG = "must be between 1 and 2147483647, inclusive"


def pod_spec_errors(spec: Object, path: str, *, is_pod: bool = False) -> list[FieldError]:
    """Errors of a defaulted Pod spec at ``path``, in upstream's order; ``is_pod``: of a Pod, not of a template."""
    wrong, volumes = volumes_errors(spec["volumes"], f"{path}.volumes") if spec.get("volumes") else ([], {})
    if spec.get("resourceClaims"):
        wrong += _claim_errors(spec["resourceClaims"], f"{path}.resourceClaims")
    wrong += containers_errors(spec, path, volumes)
    if spec.get("resources") is not None:
        wrong += pod_resources_errors(spec, f"{path}.resources")
    wrong += _host_network_errors(spec, path, is_pod) if spec.get("hostNetwork") else []
    wrong += choice_errors(spec.get("restartPolicy", "Always"), f"{path}.restartPolicy", RESTART_POLICIES, is_required=True)
    wrong += choice_errors(spec.get("dnsPolicy", "ClusterFirst"), f"{path}.dnsPolicy", DNS_POLICIES, is_required=True)
    if spec.get("nodeSelector"):
        wrong += names.label_errors(spec["nodeSelector"], f"{path}.nodeSelector")
    wrong += _security_errors(spec, f"{path}.securityContext")
    if spec.get("affinity") and not _is_sound(spec["affinity"]):
        wrong += affinity_errors(spec["affinity"], f"{path}.affinity")
    if "dnsConfig" in spec or spec.get("dnsPolicy") == "None":
        wrong += _dns_errors(spec, f"{path}.dnsConfig")
    if spec.get("readinessGates"):
        wrong += _readiness_gate_errors(spec["readinessGates"], f"{path}.readinessGates")
    if spec.get("schedulingGates"):
        wrong += gate_errors(spec["schedulingGates"], f"{path}.schedulingGates")
    if spec.get("topologySpreadConstraints") and not _is_spread_valid(spec["topologySpreadConstraints"]):
        wrong += spread_errors(spec["topologySpreadConstraints"], f"{path}.topologySpreadConstraints")
    wrong += _own_users_errors(spec, path) if spec.get("hostUsers") is False else []
    wrong += _file_variable_errors(spec, path)
    wrong += _name_errors(spec, path)
    if spec.get("tolerations") and not _are_tolerations_valid(spec["tolerations"]):
        wrong += toleration_errors(spec["tolerations"], f"{path}.tolerations")
    if spec.get("hostAliases"):
        wrong += _alias_errors(spec["hostAliases"], f"{path}.hostAliases")
    if spec.get("priorityClassName"):
        wrong += text_errors(spec["priorityClassName"], f"{path}.priorityClassName", names.check_dns_subdomain)
    if spec.get("runtimeClassName") is not None:
        wrong += text_errors(spec["runtimeClassName"], f"{path}.runtimeClassName", names.check_dns_subdomain)
    wrong += choice_errors(spec.get("preemptionPolicy"), f"{path}.preemptionPolicy", ("PreemptLowerPriority", "Never"))
    if spec.get("overhead"):
        wrong += requirements_errors({"limits": spec["overhead"]}, f"{path}.overhead")
    return wrong if spec.get("os") is None else wrong + system_errors(spec, path)


def _own_users_errors(spec: Object, path: str) -> list[FieldError]:
    """A Pod with ``hostUsers: false`` may not use host namespaces or ``volumeDevices``."""
    detail = "when `hostUsers` is false"
    names_ = {"hostNetwork": "hostNetwork", "hostPID": "HostPID", "hostIPC": "HostIPC"}
    wrong = [field.forbidden(f"{path}.{shown}", detail) for name, shown in names_.items() if spec.get(name)]
    return wrong + [field.forbidden(f"{at}.volumeDevices", detail) for each, at in each_container(spec, path) if each.get("volumeDevices")]


def _file_variable_errors(spec: Object, path: str) -> list[FieldError]:
    """A ``fileKeyRef`` must refer to an emptyDir volume."""
    wrong: list[FieldError] = []
    volumes: dict[str, Object] = {}
    for container, at in each_container(spec, path):
        for index, variable in enumerate(container.get("env") or ()):
            reference = (variable.get("valueFrom") or {}).get("fileKeyRef")
            if reference is None:
                continue
            volumes = volumes or {volume.get("name", ""): volume for volume in spec.get("volumes") or ()}
            name, where = reference.get("volumeName") or "", f"{at}.env[{index}].valueFrom.fileKeyRef.volumeName"
            if name not in volumes:
                wrong.append(field.not_found(where, name))
            elif volumes[name].get("emptyDir") is None:
                wrong.append(field.invalid(where, name, "referenced volume must be of type emptyDir"))
    return wrong


def _claim_errors(claims: Sequence[Object], path: str) -> list[FieldError]:
    """Each claim refers to a ResourceClaim or to a template of one."""
    wrong: list[FieldError] = []
    seen: set[str] = set()
    for index, claim in enumerate(claims):
        at, name = f"{path}[{index}]", claim.get("name", "")
        wrong += [field.duplicate(f"{at}.name", name)] if name in seen else required_text_errors(name, f"{at}.name", names.check_dns_label)
        seen |= {name} if name else set()
        claim_name, template = claim.get("resourceClaimName"), claim.get("resourceClaimTemplateName")
        shown = {"Name": claim.get("name", ""), "ResourceClaimName": claim_name, "ResourceClaimTemplateName": template}
        if claim_name is not None and template is not None:
            wrong.append(field.invalid(at, shown, "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"))
        if claim_name is None and template is None:
            wrong.append(field.invalid(at, shown, "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"))
        for which in ("resourceClaimName", "resourceClaimTemplateName"):
            if claim.get(which) is not None:
                wrong += text_errors(claim[which], f"{at}.{which}", names.check_dns_subdomain)
    return wrong


def _security_errors(spec: Object, path: str) -> list[FieldError]:
    context = spec.get("securityContext") or {}
    wrong: list[FieldError] = []
    if context:
        wrong += [error for name in ("fsGroup", "runAsUser", "runAsGroup") for error in id_errors(context.get(name), f"{path}.{name}")]
        for index, group in enumerate(context.get("supplementalGroups") or ()):
            wrong += id_errors(group, f"{path}.supplementalGroups[{index}]")
    if spec.get("shareProcessNamespace") and spec.get("hostPID"):
        detail = "ShareProcessNamespace and HostPID cannot both be enabled"
        wrong.append(field.invalid(f"{path}.shareProcessNamespace", True, detail))
    if not context:
        return wrong
    wrong += _sysctl_errors(context.get("sysctls") or (), f"{path}.sysctls", spec)
    wrong += choice_errors(context.get("fsGroupChangePolicy"), f"{path}.fsGroupChangePolicy", ("Always", "OnRootMismatch"))
    wrong += seccomp_errors(context.get("seccompProfile"), f"{path}.seccompProfile")
    wrong += armor_errors(context.get("appArmorProfile"), f"{path}.appArmorProfile")
    wrong += choice_errors(context.get("supplementalGroupsPolicy"), f"{path}.supplementalGroupsPolicy", ("Merge", "Strict"))
    return wrong + choice_errors(context.get("seLinuxChangePolicy"), f"{path}.seLinuxChangePolicy", ("MountOption", "Recursive"))


def _host_network_errors(spec: Object, path: str, is_pod: bool) -> list[FieldError]:
    """With ``hostNetwork``, ``hostPort`` must equal ``containerPort``. A template may leave it unset."""
    wrong: list[FieldError] = []
    for index, container in enumerate(spec.get("containers") or ()):
        for number, port in enumerate(container.get("ports") or ()):
            host = port.get("hostPort") or 0
            if (host or is_pod) and host != port.get("containerPort"):
                at = f"{path}.containers[{index}].ports[{number}].hostPort"
                wrong.append(field.invalid(at, host, "must match `containerPort` when `hostNetwork` is true"))
    return wrong


_HOST_SYSCTLS = (  # host namespace -> its sysctls
    ("hostNetwork", ("net.",)),
    ("hostIPC", ("kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue.")),
)


def _sysctl_errors(sysctls: Sequence[Object], path: str, spec: Object) -> list[FieldError]:
    wrong: list[FieldError] = []
    seen: set[str] = set()
    for index, sysctl in enumerate(sysctls):
        name, at = sysctl.get("name", ""), f"{path}[{index}].name"
        if not name:
            wrong.append(field.required(at))
        elif len(name) > 253 or not _SYSCTL.match(name):
            wrong.append(field.invalid(at, name, _SYSCTL_WRONG))
        elif name in seen:
            wrong.append(field.duplicate(at, name))
        seen.add(name)
        for host, prefixes in _HOST_SYSCTLS:
            if spec.get(host) and name.replace("/", ".").startswith(prefixes):
                wrong.append(field.invalid(at, name, f"may not be specified when '{host}' is true"))
    return wrong


def _dns_errors(spec: Object, path: str) -> list[FieldError]:
    config = spec.get("dnsConfig")
    if config is None:
        if spec.get("dnsPolicy") == "None":
            return [field.required(path, "must provide `dnsConfig` when `dnsPolicy` is None")]
        return []
    servers, searches = config.get("nameservers") or (), config.get("searches") or ()
    if spec.get("dnsPolicy") == "None" and not servers:
        return [field.required(f"{path}.nameservers", "must provide at least one DNS nameserver when `dnsPolicy` is None")]
    wrong: list[FieldError] = []
    if len(servers) > 3:
        wrong.append(field.invalid(f"{path}.nameservers", list(servers), "must not have more than 3 nameservers"))
    for index, server in enumerate(servers):
        wrong += text_errors(server, f"{path}.nameservers[{index}]", names.check_ip)
    if len(searches) > 32:
        wrong.append(field.invalid(f"{path}.searches", list(searches), "must not have more than 32 search paths"))
    if len(" ".join(searches)) > SEARCHES_SIZE_MAX:
        detail = f"must not have more than {SEARCHES_SIZE_MAX} characters (including spaces) in the search list"
        wrong.append(field.invalid(f"{path}.searches", list(searches), detail))
    for index, search in enumerate(searches):
        if search != ".":
            wrong += text_errors(search.removesuffix("."), f"{path}.searches[{index}]", names.check_subdomain_with_underscore)
    for index, option in enumerate(config.get("options") or ()):
        if not option.get("name"):
            wrong.append(field.required(f"{path}.options[{index}]", "must not be empty"))
    return wrong


def _readiness_gate_errors(gates: Sequence[Object], path: str) -> list[FieldError]:
    return [
        error
        for index, gate in enumerate(gates)
        for error in text_errors(gate.get("conditionType", ""), f"{path}[{index}].conditionType", names.check_qualified_name)
    ]


def _name_errors(spec: Object, path: str) -> list[FieldError]:
    """Validate the names of referenced objects, the deadline and the hostname."""
    wrong = _subdomain_errors(spec, path, "serviceAccountName") + _subdomain_errors(spec, path, "nodeName")
    deadline = spec.get("activeDeadlineSeconds")
    if deadline is not None and not 1 <= deadline < 2**31:
        wrong.append(field.invalid(f"{path}.activeDeadlineSeconds", deadline, _DEADLINE_WRONG))
    return wrong + _host_name_errors(spec, path)


def _subdomain_errors(spec: Object, path: str, name: str) -> list[FieldError]:
    return text_errors(spec[name], f"{path}.{name}", names.check_dns_subdomain) if spec.get(name) else []


def _host_name_errors(spec: Object, path: str) -> list[FieldError]:
    wrong: list[FieldError] = []
    for name in ("hostname", "subdomain"):
        if spec.get(name):
            wrong += text_errors(spec[name], f"{path}.{name}", names.check_dns_label)
    return wrong


def own_field_errors(spec: Object, path: str) -> list[FieldError]:
    """The part of ``pod_spec_errors`` that covers the per-Pod fields (``own_fields.py``)."""
    affinity = spec.get("affinity")
    wrong = [] if _is_sound(affinity) else affinity_errors(affinity, f"{path}.affinity")
    return wrong + _subdomain_errors(spec, path, "nodeName") + _host_name_errors(spec, path)


_are_tolerations_valid: IdentityMemo[bool] = IdentityMemo(lambda tolerations: not toleration_errors(tolerations, ""))
_is_spread_valid: IdentityMemo[bool] = IdentityMemo(lambda constraints: not spread_errors(constraints, ""))
# The DaemonSet Pods of a node share one affinity.
_is_sound: IdentityMemo[bool] = IdentityMemo(lambda affinity: not affinity_errors(affinity, ""))


def _alias_errors(aliases: Sequence[Object], path: str) -> list[FieldError]:
    wrong: list[FieldError] = []
    for index, alias in enumerate(aliases):
        wrong += text_errors(alias.get("ip", ""), f"{path}[{index}].ip", names.check_ip)
        for number, hostname in enumerate(alias.get("hostnames") or ()):
            wrong += text_errors(hostname, f"{path}[{index}].hostnames[{number}]", names.check_dns_subdomain)
    return wrong


def pod_only_errors(spec: Object, path: str) -> list[FieldError]:
    """Checks for Pods but not templates: a token projection needs a ServiceAccount, and images must not be padded with whitespace."""
    wrong: list[FieldError] = []
    if not spec.get("serviceAccountName"):
        wrong += [
            field.forbidden(
                f"{path}.volumes[{index}].projected.sources[{number}].serviceAccountToken",
                "must not be specified when serviceAccountName is not set",
            )
            for index, volume in enumerate(spec.get("volumes") or ())
            for number, source in enumerate((volume.get("projected") or {}).get("sources") or ())
            if source.get("serviceAccountToken") is not None
        ]
    for kind in ("containers", "initContainers"):
        for index, container in enumerate(spec.get(kind) or ()):
            wrong += padded_image_errors(container, f"{path}.{kind}[{index}]")
    for index, volume in enumerate(spec.get("volumes") or ()):
        if volume.get("image") is not None and not volume["image"].get("reference"):
            wrong.append(field.required(f"{path}.volumes[{index}].image.reference"))
    return wrong
