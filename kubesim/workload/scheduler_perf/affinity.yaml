# What a Pod wants of nodes, and of the Pods that are there.
- name: SchedulingNodeAffinity
  defaultPodTemplatePath: templates/pod-with-node-affinity.yaml
  workloadTemplate:
  - opcode: createNodes
    countParam: $initNodes
    labelNodePrepareStrategy: {labelKey: topology.kubernetes.io/zone, labelValues: [zone1]}
  - {opcode: createPods, countParam: $initPods}
  - {opcode: createPods, countParam: $measurePods, collectMetrics: true}
  workloads:
  - name: 5000Nodes_10000Pods
    labels: [performance]
    params: {initNodes: 5000, initPods: 5000, measurePods: 10000}

- name: SchedulingPodAffinity
  defaultPodTemplatePath: templates/pod-with-pod-affinity.yaml
  workloadTemplate:
  - opcode: createNodes
    countParam: $initNodes
    labelNodePrepareStrategy: {labelKey: topology.kubernetes.io/zone, labelValues: [zone1]}
  - {opcode: createNamespaces, prefix: sched, count: 2}
  - {opcode: createPods, countParam: $initPods, namespace: sched-0}
  - {opcode: createPods, countParam: $measurePods, namespace: sched-1, collectMetrics: true}
  workloads:
  - name: 5000Nodes_5000Pods
    labels: [performance]
    params: {initNodes: 5000, initPods: 5000, measurePods: 5000}

- name: SchedulingPodAntiAffinity
  defaultPodTemplatePath: templates/pod-with-pod-anti-affinity.yaml
  workloadTemplate:
  - {opcode: createNodes, countParam: $initNodes}
  - {opcode: createNamespaces, prefix: sched, count: 2}
  - {opcode: createPods, countParam: $initPods, namespace: sched-0}
  - {opcode: createPods, countParam: $measurePods, namespace: sched-1, collectMetrics: true}
  workloads:
  - name: 5000Nodes_2000Pods
    labels: [performance]
    params: {initNodes: 5000, initPods: 1000, measurePods: 2000}

- name: SchedulingPreferredPodAffinity
  defaultPodTemplatePath: templates/pod-with-preferred-pod-affinity.yaml
  workloadTemplate:
  - {opcode: createNodes, countParam: $initNodes}
  - {opcode: createNamespaces, prefix: sched, count: 2}
  - {opcode: createPods, countParam: $initPods, namespace: sched-0}
  - {opcode: createPods, countParam: $measurePods, namespace: sched-1, collectMetrics: true}
  workloads:
  - name: 5000Nodes_5000Pods
    labels: [performance]
    params: {initNodes: 5000, initPods: 5000, measurePods: 5000}
