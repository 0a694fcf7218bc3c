"""The harnesses that test kubesim's own etcd and control plane. Tools for testing your code are in ``kubesim.testing``.

``etcd`` runs fault schedules against a quorum, ``failover`` against a highly available control plane, and ``bugs`` reproduces known
bugs of Kubernetes for ``kubesim scenarios``.
"""
