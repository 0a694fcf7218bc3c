"""The harnesses that test kubesim's own control plane. Tools for testing your code are in ``kubesim.testing``.

``failover`` measures writes while hosts of a highly available control plane fail. ``bugs`` reproduces known Kubernetes bugs for
``kubesim scenarios``.
"""
