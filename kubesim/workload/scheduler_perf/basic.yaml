# The plainest Pod, on more and more nodes.
- name: SchedulingBasic
  defaultPodTemplatePath: templates/pod-default.yaml
  workloadTemplate:
  - {opcode: createNodes, countParam: $initNodes}
  - {opcode: createPods, countParam: $initPods}
  - {opcode: createPods, countParam: $measurePods, collectMetrics: true}
  workloads:
  - name: 500Nodes
    labels: [performance]
    params: {initNodes: 500, initPods: 500, measurePods: 10000}
  - name: 5000Nodes_10000Pods
    labels: [performance]
    params: {initNodes: 5000, initPods: 1000, measurePods: 10000}
  - name: 15000Nodes_10000Pods
    labels: [performance]
    params: {initNodes: 15000, initPods: 1000, measurePods: 10000}
  - name: 50000Nodes_10000Pods
    labels: [performance]
    params: {initNodes: 50000, initPods: 1000, measurePods: 10000}
  - name: 15000Nodes_150000Pods
    labels: [performance]
    params: {initNodes: 15000, initPods: 1000, measurePods: 149000}
