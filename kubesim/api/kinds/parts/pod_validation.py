"""Validation of a Pod spec, in a Pod and in a template. Upstream: ValidatePodSpec in pkg/apis/core/validation/validation.go.

Not checked here: Windows options, and what admission decides (privileged containers, priority classes, RuntimeClass overhead).
"""

import re
from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    each_item_errors,
    enum_errors,
    enum_field_errors,
    items_with_paths,
    nullable_field_errors,
    required_syntax_errors,
    syntax_errors,
    user_or_group_id_errors,
)
from kubesim.api.kinds.parts.container_validation import app_armor_errors, containers_errors, padded_image_errors, seccomp_errors
from kubesim.api.kinds.parts.placement_validation import affinity_errors, scheduling_gate_errors, spread_errors, toleration_errors
from kubesim.api.kinds.parts.resource_validation import pod_resources_errors, requirements_errors
from kubesim.api.kinds.parts.system_validation import each_container, os_errors
from kubesim.api.kinds.parts.volume_sources import sources_errors
from kubesim.api.memo import IdentityMemo
from kubesim.types import Object

RESTART_POLICIES = ("Always", "OnFailure", "Never")
DNS_POLICIES = ("ClusterFirstWithHostNet", "ClusterFirst", "Default", "None")
_SYSCTL = re.compile(r"([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?\Z")
_SYSCTL_MESSAGE = "must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
SEARCHES_SIZE_MAX = 2048
_DEADLINE_MESSAGE = "must be between 1 and 2147483647, inclusive"
VOLUME_SOURCES = (  # in upstream's order: the first one set counts, and any other is forbidden
    "emptyDir", "hostPath", "gitRepo", "gcePersistentDisk", "awsElasticBlockStore", "secret", "nfs", "iscsi", "glusterfs", "flocker",
    "persistentVolumeClaim", "rbd", "cinder", "cephfs", "quobyte", "downwardAPI", "fc", "flexVolume", "configMap", "azureFile",
    "vsphereVolume", "photonPersistentDisk", "portworxVolume", "azureDisk", "storageos", "projected", "scaleIO", "csi", "ephemeral",
    "image",
)  # fmt: skip


def pod_spec_errors(spec: Object, path: str, *, is_pod: bool = False) -> list[FieldError]:
    """Validate a defaulted Pod spec at ``path``, in upstream's order. ``is_pod`` is False for the spec of a template."""
    errs, volumes = _volumes_errors(spec["volumes"], f"{path}.volumes") if spec.get("volumes") else ([], {})
    if spec.get("resourceClaims"):
        errs += _claim_errors(spec["resourceClaims"], f"{path}.resourceClaims")
    errs += containers_errors(spec, path, volumes)
    if spec.get("resources") is not None:
        errs += pod_resources_errors(spec, f"{path}.resources")
    if spec.get("hostNetwork"):
        errs += _host_network_errors(spec, path, is_pod)
    errs += enum_errors(spec.get("restartPolicy", "Always"), f"{path}.restartPolicy", RESTART_POLICIES, is_required=True)
    errs += enum_errors(spec.get("dnsPolicy", "ClusterFirst"), f"{path}.dnsPolicy", DNS_POLICIES, is_required=True)
    if spec.get("nodeSelector"):
        errs += names.label_errors(spec["nodeSelector"], f"{path}.nodeSelector")
    errs += _security_errors(spec, f"{path}.securityContext")
    if spec.get("affinity") and not _is_affinity_valid(spec["affinity"]):
        errs += affinity_errors(spec["affinity"], f"{path}.affinity")
    if "dnsConfig" in spec or spec.get("dnsPolicy") == "None":
        errs += _dns_errors(spec, f"{path}.dnsConfig")
    if spec.get("readinessGates"):
        errs += _readiness_gate_errors(spec["readinessGates"], f"{path}.readinessGates")
    if spec.get("schedulingGates"):
        errs += scheduling_gate_errors(spec["schedulingGates"], f"{path}.schedulingGates")
    if spec.get("topologySpreadConstraints") and not _is_spread_valid(spec["topologySpreadConstraints"]):
        errs += spread_errors(spec["topologySpreadConstraints"], f"{path}.topologySpreadConstraints")
    if spec.get("hostUsers") is False:
        errs += _user_namespace_errors(spec, path)
    errs += _file_key_ref_errors(spec, path)
    errs += _name_and_deadline_errors(spec, path)
    if spec.get("tolerations") and not _are_tolerations_valid(spec["tolerations"]):
        errs += toleration_errors(spec["tolerations"], f"{path}.tolerations")
    if spec.get("hostAliases"):
        errs += _alias_errors(spec["hostAliases"], f"{path}.hostAliases")
    if spec.get("priorityClassName"):
        errs += syntax_errors(spec["priorityClassName"], f"{path}.priorityClassName", names.check_dns_subdomain)
    if spec.get("runtimeClassName") is not None:
        errs += syntax_errors(spec["runtimeClassName"], f"{path}.runtimeClassName", names.check_dns_subdomain)
    errs += enum_field_errors(spec, path, "preemptionPolicy", ("PreemptLowerPriority", "Never"))
    if spec.get("overhead"):
        errs += requirements_errors({"limits": spec["overhead"]}, f"{path}.overhead")
    if spec.get("os") is None:
        return errs
    return errs + os_errors(spec, path)


def _user_namespace_errors(spec: Object, path: str) -> list[FieldError]:
    """Validate a Pod with ``hostUsers: false``, which may not use host namespaces or ``volumeDevices``."""
    detail = "when `hostUsers` is false"
    error_name_by_field = {"hostNetwork": "hostNetwork", "hostPID": "HostPID", "hostIPC": "HostIPC"}  # upstream's capitalization
    errs = [field.forbidden(f"{path}.{error_name}", detail) for name, error_name in error_name_by_field.items() if spec.get(name)]
    return errs + [
        field.forbidden(f"{at}.volumeDevices", detail) for container, at in each_container(spec, path) if container.get("volumeDevices")
    ]


def _file_key_ref_errors(spec: Object, path: str) -> list[FieldError]:
    """Validate that each ``fileKeyRef`` refers to an emptyDir volume."""
    errs: list[FieldError] = []
    volumes: dict[str, Object] = {}
    for container, at in each_container(spec, path):
        for index, variable in enumerate(container.get("env") or ()):
            reference = (variable.get("valueFrom") or {}).get("fileKeyRef")
            if reference is None:
                continue
            volumes = volumes or {volume.get("name", ""): volume for volume in spec.get("volumes") or ()}
            name = reference.get("volumeName") or ""
            volume_name_path = f"{at}.env[{index}].valueFrom.fileKeyRef.volumeName"
            if name not in volumes:
                errs.append(field.not_found(volume_name_path, name))
            elif volumes[name].get("emptyDir") is None:
                errs.append(field.invalid(volume_name_path, name, "referenced volume must be of type emptyDir"))
    return errs


def _claim_errors(claims: Sequence[Object], path: str) -> list[FieldError]:
    """Validate ``resourceClaims``. Each entry must refer to either a ResourceClaim or a ResourceClaimTemplate."""
    errs: list[FieldError] = []
    seen: set[str] = set()
    for claim, at in items_with_paths(claims, path):
        name = claim.get("name", "")
        errs += [field.duplicate(f"{at}.name", name)] if name in seen else required_syntax_errors(name, f"{at}.name", names.check_dns_label)
        if name:
            seen.add(name)
        claim_name, template = claim.get("resourceClaimName"), claim.get("resourceClaimTemplateName")
        error_value = {"Name": claim.get("name", ""), "ResourceClaimName": claim_name, "ResourceClaimTemplateName": template}
        if claim_name is not None and template is not None:
            errs.append(
                field.invalid(at, error_value, "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified")
            )
        if claim_name is None and template is None:
            errs.append(field.invalid(at, error_value, "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"))
        for field_name in ("resourceClaimName", "resourceClaimTemplateName"):
            errs += nullable_field_errors(claim, at, field_name, names.check_dns_subdomain)
    return errs


def _security_errors(spec: Object, path: str) -> list[FieldError]:
    context = spec.get("securityContext") or {}
    errs: list[FieldError] = []
    if context:
        errs += [
            error
            for name in ("fsGroup", "runAsUser", "runAsGroup")
            for error in user_or_group_id_errors(context.get(name), f"{path}.{name}")
        ]
        errs += each_item_errors(context.get("supplementalGroups"), f"{path}.supplementalGroups", user_or_group_id_errors)
    if spec.get("shareProcessNamespace") and spec.get("hostPID"):
        detail = "ShareProcessNamespace and HostPID cannot both be enabled"
        errs.append(field.invalid(f"{path}.shareProcessNamespace", True, detail))
    if not context:
        return errs
    errs += _sysctl_errors(context.get("sysctls") or (), f"{path}.sysctls", spec)
    errs += enum_field_errors(context, path, "fsGroupChangePolicy", ("Always", "OnRootMismatch"))
    errs += seccomp_errors(context.get("seccompProfile"), f"{path}.seccompProfile")
    errs += app_armor_errors(context.get("appArmorProfile"), f"{path}.appArmorProfile")
    errs += enum_field_errors(context, path, "supplementalGroupsPolicy", ("Merge", "Strict"))
    return errs + enum_field_errors(context, path, "seLinuxChangePolicy", ("MountOption", "Recursive"))


def _host_network_errors(spec: Object, path: str, is_pod: bool) -> list[FieldError]:
    """Validate that each ``hostPort`` equals its ``containerPort``, as ``hostNetwork`` requires. A template may omit it."""
    errs: list[FieldError] = []
    for index, container in enumerate(spec.get("containers") or ()):
        for number, port in enumerate(container.get("ports") or ()):
            host_port = port.get("hostPort") or 0
            if (host_port or is_pod) and host_port != port.get("containerPort"):
                at = f"{path}.containers[{index}].ports[{number}].hostPort"
                errs.append(field.invalid(at, host_port, "must match `containerPort` when `hostNetwork` is true"))
    return errs


_HOST_SYSCTLS = (  # (the spec field that shares a host namespace, the prefixes of the sysctls that it then forbids)
    ("hostNetwork", ("net.",)),
    ("hostIPC", ("kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue.")),
)


def _sysctl_errors(sysctls: Sequence[Object], path: str, spec: Object) -> list[FieldError]:
    errs: list[FieldError] = []
    seen: set[str] = set()
    for index, sysctl in enumerate(sysctls):
        name = sysctl.get("name", "")
        at = f"{path}[{index}].name"
        if not name:
            errs.append(field.required(at))
        elif len(name) > 253 or not _SYSCTL.match(name):
            errs.append(field.invalid(at, name, _SYSCTL_MESSAGE))
        elif name in seen:
            errs.append(field.duplicate(at, name))
        seen.add(name)
        for host_field, prefixes in _HOST_SYSCTLS:
            if spec.get(host_field) and name.replace("/", ".").startswith(prefixes):
                errs.append(field.invalid(at, name, f"may not be specified when '{host_field}' is true"))
    return errs


def _dns_errors(spec: Object, path: str) -> list[FieldError]:
    config = spec.get("dnsConfig")
    if config is None:
        if spec.get("dnsPolicy") == "None":
            return [field.required(path, "must provide `dnsConfig` when `dnsPolicy` is None")]
        return []
    servers, searches = config.get("nameservers") or (), config.get("searches") or ()
    if spec.get("dnsPolicy") == "None" and not servers:
        return [field.required(f"{path}.nameservers", "must provide at least one DNS nameserver when `dnsPolicy` is None")]
    errs: list[FieldError] = []
    if len(servers) > 3:
        errs.append(field.invalid(f"{path}.nameservers", list(servers), "must not have more than 3 nameservers"))
    errs += each_item_errors(servers, f"{path}.nameservers", syntax_errors, names.check_ip)
    if len(searches) > 32:
        errs.append(field.invalid(f"{path}.searches", list(searches), "must not have more than 32 search paths"))
    if len(" ".join(searches)) > SEARCHES_SIZE_MAX:
        detail = f"must not have more than {SEARCHES_SIZE_MAX} characters (including spaces) in the search list"
        errs.append(field.invalid(f"{path}.searches", list(searches), detail))
    for index, search in enumerate(searches):
        if search != ".":
            errs += syntax_errors(search.removesuffix("."), f"{path}.searches[{index}]", names.check_subdomain_with_underscore)
    for index, option in enumerate(config.get("options") or ()):
        if not option.get("name"):
            errs.append(field.required(f"{path}.options[{index}]", "must not be empty"))
    return errs


def _readiness_gate_errors(gates: Sequence[Object], path: str) -> list[FieldError]:
    return [
        error
        for index, gate in enumerate(gates)
        for error in syntax_errors(gate.get("conditionType", ""), f"{path}[{index}].conditionType", names.check_qualified_name)
    ]


def _name_and_deadline_errors(spec: Object, path: str) -> list[FieldError]:
    """Validate the names of referenced objects, the deadline and the hostname."""
    errs = _subdomain_errors(spec, path, "serviceAccountName") + _subdomain_errors(spec, path, "nodeName")
    deadline = spec.get("activeDeadlineSeconds")
    if deadline is not None and not 1 <= deadline < 2**31:
        errs.append(field.invalid(f"{path}.activeDeadlineSeconds", deadline, _DEADLINE_MESSAGE))
    return errs + _host_name_errors(spec, path)


def _subdomain_errors(spec: Object, path: str, name: str) -> list[FieldError]:
    return syntax_errors(spec[name], f"{path}.{name}", names.check_dns_subdomain) if spec.get(name) else []


def _host_name_errors(spec: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    for name in ("hostname", "subdomain"):
        if spec.get(name):
            errs += syntax_errors(spec[name], f"{path}.{name}", names.check_dns_label)
    return errs


def per_pod_field_errors(spec: Object, path: str) -> list[FieldError]:
    """Validate only the fields that differ between the Pods of a template: affinity, node name, hostname and subdomain."""
    affinity = spec.get("affinity")
    errs = [] if _is_affinity_valid(affinity) else affinity_errors(affinity, f"{path}.affinity")
    return errs + _subdomain_errors(spec, path, "nodeName") + _host_name_errors(spec, path)


# Predicates that cache their result by the identity of the argument. Many Pods share these objects, so each is validated only once.
# They discard the errors, so they pass "" as the field path.
_are_tolerations_valid: IdentityMemo[bool] = IdentityMemo(lambda tolerations: not toleration_errors(tolerations, ""))
_is_spread_valid: IdentityMemo[bool] = IdentityMemo(lambda constraints: not spread_errors(constraints, ""))
# Caching helps even for the node-specific affinity of DaemonSet Pods, because those on one node share the object.
_is_affinity_valid: IdentityMemo[bool] = IdentityMemo(lambda affinity: not affinity_errors(affinity, ""))


def _alias_errors(aliases: Sequence[Object], path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    for index, alias in enumerate(aliases):
        errs += syntax_errors(alias.get("ip", ""), f"{path}[{index}].ip", names.check_ip)
        errs += each_item_errors(alias.get("hostnames"), f"{path}[{index}].hostnames", syntax_errors, names.check_dns_subdomain)
    return errs


def pod_only_errors(spec: Object, path: str) -> list[FieldError]:
    """Run the checks that apply to Pods but not to templates: on token projections, image names and image volumes."""
    errs: list[FieldError] = []
    if not spec.get("serviceAccountName"):
        for index, volume in enumerate(spec.get("volumes") or ()):
            projected = volume.get("projected") or {}
            for number, source in enumerate(projected.get("sources") or ()):
                if source.get("serviceAccountToken") is not None:
                    token_path = f"{path}.volumes[{index}].projected.sources[{number}].serviceAccountToken"
                    errs.append(field.forbidden(token_path, "must not be specified when serviceAccountName is not set"))
    for kind in ("containers", "initContainers"):
        for index, container in enumerate(spec.get(kind) or ()):
            errs += padded_image_errors(container, f"{path}.{kind}[{index}]")
    for index, volume in enumerate(spec.get("volumes") or ()):
        if volume.get("image") is not None and not volume["image"].get("reference"):
            errs.append(field.required(f"{path}.volumes[{index}].image.reference"))
    return errs


def _volumes_errors(volumes: Sequence[Object], path: str) -> tuple[list[FieldError], dict[str, Object]]:
    """Return the errors of the volumes, and the valid volumes by name. The caller rejects mounts of any other volume.

    Upstream: ValidateVolumes and validateVolumeSource.
    """
    errs: list[FieldError] = []
    valid_volumes: dict[str, Object] = {}
    for index, volume in enumerate(volumes):
        at = f"{path}[{index}]"
        name = volume.get("name", "")
        volume_errs = sources_errors(volume, VOLUME_SOURCES, at) + required_syntax_errors(name, f"{at}.name", names.check_dns_label)
        if name in valid_volumes:
            volume_errs.append(field.duplicate(f"{at}.name", name))
        if volume_errs:
            errs += volume_errs
        else:
            valid_volumes[name] = volume
    return errs, valid_volumes
