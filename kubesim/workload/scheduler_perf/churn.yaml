# Nodes and Pods that fit nowhere come and go while plain Pods are placed.
- name: SchedulingWithMixedChurn
  defaultPodTemplatePath: templates/pod-default.yaml
  workloadTemplate:
  - {opcode: createNodes, countParam: $initNodes}
  - opcode: churn
    mode: recreate
    number: 2
    intervalMilliseconds: 1000
    templates:
    - {kind: Node, apiVersion: v1, metadata: {labels: {churned: "yes"}}, status: {capacity: {cpu: "0", memory: "0", pods: "0"}}}
    - {kind: Pod, apiVersion: v1, spec: {priority: 10, containers: [{name: pause, image: pause, resources: {requests: {cpu: "9000m"}}}]}}
  - {opcode: createPods, countParam: $measurePods, collectMetrics: true}
  workloads:
  - name: 5000Nodes_10000Pods
    params: {initNodes: 5000, measurePods: 10000}
