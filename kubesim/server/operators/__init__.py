"""Runs unmodified Kubernetes operators against a simulated cluster.

The module ``kopf_operator`` runs a kopf operator inside this interpreter, on the cluster's virtual clock. The modules ``operator`` (the
base class), ``gateway`` (the HTTP server) and ``endpoint`` also serve the operators that run as real processes
(``kubesim.server.programs``).
"""
