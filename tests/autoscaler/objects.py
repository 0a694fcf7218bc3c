"""Pools, NodePools and small helpers for the autoscalers' tests."""

from kubesim import Cluster
from kubesim.api.meta import name_of
from tests.snapshot.objects import obj

CA, KARPENTER = BOTH = ("cluster-autoscaler", "karpenter")
ZONE, HOSTNAME = "topology.kubernetes.io/zone", "kubernetes.io/hostname"


def pool(name, cpu, price=None, **fields):
    return {"name": name, "price": price or cpu / 20, "allocatable": {"cpu": cpu, "memory": f"{4 * cpu}Gi"}, **fields}


def node_pool(name="main", requirements=(), template=None, **spec):
    return obj(
        "karpenter.sh/v1", "NodePool", name, spec={"template": {"spec": {"requirements": list(requirements), **(template or {})}}, **spec}
    )


def requirement(key, operator, *values):
    return {"key": key, "operator": operator, "values": list(values)}


def spread(name, key, when="DoNotSchedule"):
    return [{"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": when, "labelSelector": {"matchLabels": {"app": name}}}]


def pod_term(kind, name, key):
    return {
        kind: {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": key, "labelSelector": {"matchLabels": {"app": name}}}]}
    }


def run(autoscaler, pools, *objects, options=None, **arguments):
    """A cluster that has converged with these objects."""
    cluster = Cluster(autoscaler=autoscaler, pools=pools, autoscaler_options=options, **arguments)
    if objects:
        cluster.apply(*objects)
    return cluster.run_until_converged("6h")


def node_names(cluster):
    return list(map(name_of, cluster.objects("nodes")))


def changes(cluster, action):
    return [change for change in cluster.autoscaler.history.changes if change.action == action]


def pending(cluster):
    return [name_of(pod) for pod in cluster.objects("pods") if "nodeName" not in pod["spec"]]


def events(cluster, reason):
    return [event["message"] for event in cluster.objects("events") if event["reason"] == reason]


def warnings(cluster):
    return "\n".join(map(str, cluster.warnings))
