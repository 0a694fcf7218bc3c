operation: 5,000 nodes, 150,000 Pods of Deployments, StatefulSets, DaemonSets and Jobs to Running
nodes: 5000
pods: 150000
mixed: true
until: 60s
