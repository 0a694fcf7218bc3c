"""Recordings of Kubernetes v1.36 and etcd v3.6, and the programs that replay them against a server."""

from pathlib import Path

RECORDED = Path(__file__).resolve().parent
CHECKERS = RECORDED / "checkers"
