"""The harnesses that test kubesim's own etcd and control plane. Tools for testing your code are in ``kubesim.testing``.

``etcd`` runs random sequences of operations and faults against a simulated etcd cluster. ``failover`` measures writes while hosts of a
highly available control plane fail. ``bugs`` reproduces known Kubernetes bugs for ``kubesim scenarios``.
"""
