# Every node is full of Pods of low priority; each measured Pod needs the room of three of them.
- name: PreemptionBasic
  workloadTemplate:
  - {opcode: createNodes, countParam: $initNodes}
  - {opcode: createPods, countParam: $initPods, podTemplatePath: templates/pod-low-priority.yaml}
  - {opcode: createPods, countParam: $measurePods, podTemplatePath: templates/pod-high-priority.yaml, collectMetrics: true}
  workloads:
  - name: 5000Nodes
    labels: [performance]
    params: {initNodes: 5000, initPods: 20000, measurePods: 5000}
