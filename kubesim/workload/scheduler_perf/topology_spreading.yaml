# Pods evenly over three zones, as a must and as a wish.
- name: TopologySpreading
  defaultPodTemplatePath: templates/pod-default.yaml
  workloadTemplate:
  - opcode: createNodes
    countParam: $initNodes
    labelNodePrepareStrategy: {labelKey: topology.kubernetes.io/zone, labelValues: [moon-1, moon-2, moon-3]}
  - {opcode: createPods, countParam: $initPods}
  - opcode: createPods
    countParam: $measurePods
    podTemplatePath: templates/pod-with-topology-spreading.yaml
    collectMetrics: true
  workloads:
  - name: 5000Nodes_5000Pods
    labels: [performance]
    params: {initNodes: 5000, initPods: 5000, measurePods: 5000}

- name: PreferredTopologySpreading
  defaultPodTemplatePath: templates/pod-default.yaml
  workloadTemplate:
  - opcode: createNodes
    countParam: $initNodes
    labelNodePrepareStrategy: {labelKey: topology.kubernetes.io/zone, labelValues: [moon-1, moon-2, moon-3]}
  - {opcode: createPods, countParam: $initPods}
  - opcode: createPods
    countParam: $measurePods
    podTemplatePath: templates/pod-with-preferred-topology-spreading.yaml
    collectMetrics: true
  workloads:
  - name: 5000Nodes_5000Pods
    labels: [performance]
    params: {initNodes: 5000, initPods: 5000, measurePods: 5000}
