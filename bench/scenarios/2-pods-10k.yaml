operation: 1,000 nodes, 10,000 Pods from Deployments to Running
nodes: 1000
pods: 10000
