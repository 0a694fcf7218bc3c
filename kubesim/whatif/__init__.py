"""What-if analyses of a cluster, such as how many more Pods fit or what a drain would do.

Each function runs the scheduler and the controllers on a copy of the cluster, and leaves the original unchanged.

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
