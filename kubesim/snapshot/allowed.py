"""The allowlist of string fields that ``kubesim snapshot`` does not redact.

These are the names, references, enumerations and addresses that a simulation reads, or that an object needs to stay valid. Numbers,
booleans, quantities and times of built-in kinds are always kept.
"""

# The names of the string fields that are kept, in whichever type they occur.
FIELDS = frozenset(
    """
    accessModes action add address admissionReviewVersions allocatedResourceStatuses allocationMode apiGroup apiGroups apiVersion
    apiVersions appProtocol architecture attacher audience bindingConditions bindingFailureConditions cachingMode capacityKey
    certificateChainPath cidr cidrs claimName clusterIP clusterIPs completedIndexes completionMode concurrencyPolicy conditionType container
    containerID containerName containerRuntimeVersion containers counterSet credentialBundlePath currentRevision
    currentVolumeAttributesClassName datasetName datasetUUID declaredFeatures device deviceClassName devicePath directory diskName diskURI
    distinctAttribute dnsPolicy driver drop effect endpoints endpointsNamespace except expression extendedResourceName externalIPs
    externalName externalTrafficPolicy failed failedIndexes failurePolicy fieldPath finalizers fsGroupChangePolicy fsGroupPolicy fsType
    generateName gmsaCredentialSpecName group handler health holderIdentity host hostIP hostname hostnameOverride hostnames image imageID
    imagePullPolicy initiatorName internalTrafficPolicy ip ipFamilies ipFamilyPolicy ipMode ips iqn iscsiInterface kernelVersion key
    keyPath keyType kind kubeProxyVersion kubeletVersion labels level loadBalancerClass loadBalancerIP loadBalancerSourceRanges
    localhostProfile managedBy matchAttribute matchLabelKeys matchLabels matchPolicy medium mismatchLabelKeys monitors mountPath
    mountPropagation name names nameservers namespace namespaces nodeAffinityPolicy nodeID nodeName nodeSelector nodeTaintsPolicy
    nominatedNodeName operatingSystem operations operator osImage path pdID pdName persistentVolumeName persistentVolumeReclaimPolicy phase
    podCIDR podCIDRs podGroupName podIP podManagementPolicy podReplacementPolicy policyName policyTypes pool portals preemptionPolicy
    priorityClassName procMount protocol providerID provisioner pullPolicy qosClass reason reclaimPolicy recursiveReadOnly reference
    reinvocationPolicy request requestName requests resize resource resourceClaimName resourceClaimTemplateName resourceName resourceNames
    resourceVersion resources validationActions addressType nonResourceURLs verbs
    disableResizePreemption disruptionMode parentCompositePodGroupName podGroupTemplateName templateName workloadName
    restartPolicy role runAsUserName runtimeClassName schedule schedulerName scheme scope scopeName scopes seLinuxChangePolicy searches
    secretName secretNamespace selectPolicy selector server service serviceAccount serviceAccountName serviceName sessionAffinity shareID
    shareName sideEffects signerName status stopSignal storageClassName strategy string strings subPath subPathExpr subdomain succeeded
    succeededIndexes supplementalGroupsPolicy targetContainerName targetPortal targetVolumeAttributesClassName targetWWNs
    terminationMessagePath terminationMessagePolicy timeZone topologyKey topologyKeys trafficDistribution type uid
    unhealthyPodEvictionPolicy updateRevision valueExpression values version versions volume volumeAttributesClassName volumeBindingMode
    volumeHandle volumeID volumeLifecycleModes volumeMode volumeName volumePath volumesInUse whenDeleted whenScaled whenUnsatisfiable wwids
    """.split()  # noqa: SIM905
)
# Fields that are kept only in certain types, as (type name without its package, field).
KEPT_TYPE_FIELDS = frozenset(
    (
        ("Taint", "value"),
        ("Toleration", "value"),
        ("DeviceTaint", "value"),
        ("DeviceToleration", "value"),
        ("GRPCAction", "mode"),
        ("Sysctl", "value"),
        ("PodDNSConfigOption", "value"),
        ("SELinuxOptions", "user"),
        ("EnvFromSource", "prefix"),
    )
)
# Exceptions to FIELDS, as (type, field): the path or service of a request may contain a token.
REDACTED_TYPE_FIELDS = frozenset((("HTTPGetAction", "path"), ("ServiceReference", "path"), ("GRPCAction", "service")))
# An annotation is kept if its key starts with one of these.
ANNOTATION_PREFIXES = tuple(
    """
    apps.kubernetes.io/ batch.kubernetes.io/ cluster-autoscaler.kubernetes.io/ container.apparmor.security.beta.kubernetes.io/
    container.seccomp.security.alpha.kubernetes.io/ controller.kubernetes.io/ csi.volume.kubernetes.io/nodeid
    deployment.kubernetes.io/ deprecated.daemonset.template.generation karpenter.sh/ kubectl.kubernetes.io/default-container
    kubectl.kubernetes.io/restartedAt kubernetes.io/config. kubernetes.io/enforce-mountable-secrets kubernetes.io/service-account.
    kubesim.dev/ node.alpha.kubernetes.io/ttl openshift.io/node-selector pv.kubernetes.io/ resource.kubernetes.io/
    scheduler.alpha.kubernetes.io/ seccomp.security.alpha.kubernetes.io/ service.kubernetes.io/topology-
    storage.alpha.kubernetes.io/migrated-plugins storageclass.beta.kubernetes.io/is-default-class
    storageclass.kubernetes.io/is-default-class volume.beta.kubernetes.io/storage- volume.kubernetes.io/ volumes.kubernetes.io/
    api-approved.kubernetes.io helm.sh/hook helm.sh/resource-policy
    """.split()  # noqa: SIM905
)
# The only fields of a custom resource that are kept, besides its metadata, conditions and Pod templates.
CUSTOM_FIELDS = frozenset(("replicas", "minReplicas", "maxReplicas", "readyReplicas", "parallelism", "suspend", "paused", "matchLabels"))
UNREDACTED_GROUPS = frozenset(("karpenter.sh", "kubesim.dev"))  # API groups whose objects are kept whole, because a simulation reads them
