"""A simulation of Cluster Autoscaler, which grows groups of identical nodes for pending Pods and removes nodes that are not needed.

Upstream: kubernetes/autoscaler, cluster-autoscaler 1.36.
"""
