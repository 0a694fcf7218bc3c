"""Questions about a cluster. Each runs the real scheduler and controllers on a copy, and leaves the cluster unchanged.

>>> from kubesim import Cluster, whatif
>>> pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "big"},
...        "spec": {"containers": [{"name": "main", "image": "app:1", "resources": {"requests": {"cpu": "3"}}}]}}
>>> whatif.capacity(Cluster(nodes=2), pod).fits
4
"""

from kubesim.whatif.answer import Answer
from kubesim.whatif.drains import Drain, Drains, drain
from kubesim.whatif.fitting import Capacity, capacity
from kubesim.whatif.outages import Outage, outage
from kubesim.whatif.planning import Plan, plan

__all__ = ["Answer", "Capacity", "Drain", "Drains", "Outage", "Plan", "capacity", "drain", "outage", "plan"]
