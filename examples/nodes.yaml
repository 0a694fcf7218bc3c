# Two groups of nodes and a single node. Capacity defaults to 8 CPUs, 32 GiB, 110 Pods.
- count: 4
  template:
    metadata:
      labels: {topology.kubernetes.io/zone: a}
- count: 2
  prefix: large-
  template:
    metadata:
      labels: {topology.kubernetes.io/zone: b}
    status:
      capacity: {cpu: "32", memory: 128Gi}
- apiVersion: v1
  kind: Node
  metadata:
    name: edge
  spec:
    taints:
    - {key: location, value: edge, effect: NoSchedule}
