"""Recordings of Kubernetes v1.36 and etcd v3.7, and the programs that replay them against a server.

``changes/`` has a dump of Kubernetes v1.34 and the audit log that followed it, made with a stand-in kubelet. It has an HPA, a
``kubectl drain`` under budgets, and a changed password. ``mixed/`` has the same for 245 s on six nodes, with rollouts by kubectl and
Helm, a CronJob, a StatefulSet, 25 Jobs, a preemption, and nodes that fail, join and leave.
"""

from pathlib import Path

RECORDED = Path(__file__).resolve().parent
CHECKERS = RECORDED / "checkers"
