# Plain Pods among Pods with terms of every kind.
- name: MixedSchedulingBasePod
  defaultPodTemplatePath: templates/pod-default.yaml
  workloadTemplate:
  - opcode: createNodes
    countParam: $initNodes
    labelNodePrepareStrategy: {labelKey: topology.kubernetes.io/zone, labelValues: [zone1]}
  - {opcode: createNamespaces, prefix: sched, count: 1}
  - {opcode: createPods, countParam: $initPods, namespace: sched-0}
  - {opcode: createPods, countParam: $initPods, namespace: sched-0, podTemplatePath: templates/pod-with-pod-affinity.yaml}
  - {opcode: createPods, countParam: $initPods, namespace: sched-0, podTemplatePath: templates/pod-with-pod-anti-affinity.yaml}
  - {opcode: createPods, countParam: $initPods, namespace: sched-0, podTemplatePath: templates/pod-with-preferred-pod-affinity.yaml}
  - {opcode: createPods, countParam: $initPods, namespace: sched-0, podTemplatePath: templates/pod-with-preferred-pod-anti-affinity.yaml}
  - {opcode: createPods, countParam: $measurePods, collectMetrics: true}
  workloads:
  - name: 5000Nodes_5000Pods
    labels: [performance]
    params: {initNodes: 5000, initPods: 2000, measurePods: 5000}
