"""Runs unmodified Kubernetes operators against a simulated cluster.

A kopf operator runs inside this interpreter on the cluster's virtual clock (``kopf_operator``). The base class ``operator``, the HTTP
server ``gateway`` and ``endpoint`` are shared with operators that run as real processes (``kubesim.server.programs``).
"""
