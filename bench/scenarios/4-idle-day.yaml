operation: an idle cluster of 5,000 nodes for a virtual day
nodes: 5000
pods: 0
until: 24h
