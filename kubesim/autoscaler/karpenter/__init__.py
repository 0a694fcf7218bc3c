"""Karpenter: it launches nodes of any instance type and consolidates them. Upstream: kubernetes-sigs/karpenter v1.14."""
