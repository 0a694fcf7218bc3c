"""A simulation of the Karpenter node autoscaler, which launches nodes of any instance type for pending Pods and consolidates underused
nodes.

Upstream: kubernetes-sigs/karpenter v1.14.
"""
