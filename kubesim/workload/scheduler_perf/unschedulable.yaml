# Pods that fit nowhere, each told why.
- name: Unschedulable
  workloadTemplate:
  - {opcode: createNodes, countParam: $initNodes}
  - {opcode: createPods, countParam: $measurePods, podTemplatePath: templates/pod-large-cpu.yaml, collectMetrics: true}
  workloads:
  - name: 500Nodes_2000Pods
    labels: [performance]
    params: {initNodes: 500, measurePods: 2000}
    expect: {unschedulable: 2000}
