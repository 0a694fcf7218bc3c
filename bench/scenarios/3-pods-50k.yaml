operation: 5,000 nodes, 50,000 Pods from Deployments to Running
nodes: 5000
pods: 50000
