"""Cluster Autoscaler: it resizes groups of identical nodes. Upstream: kubernetes/autoscaler, cluster-autoscaler 1.36."""
