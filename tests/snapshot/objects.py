"""Small manifests, and dumps of simulated clusters."""


def obj(api_version, kind, name, **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def node(name, cpu="4", labels=None):
    return obj("v1", "Node", name, metadata={"name": name, "labels": labels or {}}, status={"capacity": {"cpu": cpu, "memory": "16Gi"}})


def template(name, cpu="100m", annotations=None, **spec):
    containers = [{"name": "main", "image": f"{name}:1", "resources": {"requests": {"cpu": cpu}}}]
    return {"metadata": {"labels": {"app": name}, "annotations": annotations}, "spec": {"containers": containers, **spec}}


def pod(name, **fields):
    made = template(name, **fields)
    return obj("v1", "Pod", name, metadata={"name": name, **made["metadata"]}, spec=made["spec"])


def deployment(name, replicas, kind="Deployment", **fields):
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template(name, **fields)}
    return obj("apps/v1", kind, name, spec=spec if replicas is None else {"replicas": replicas, **spec})


def daemon_set(name, **fields):
    return deployment(name, None, "DaemonSet", **fields)


def stateful_set(name, replicas, **fields):
    made = deployment(name, replicas, "StatefulSet", **fields)
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    made["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
    return made


def job(name, **fields):
    return obj("batch/v1", "Job", name, spec={"template": template(name, restartPolicy="Never", **fields)})


def service(name):
    return obj("v1", "Service", name, spec={"selector": {"app": name}, "ports": [{"port": 80}]})


def budget(name, **spec):
    return obj("policy/v1", "PodDisruptionBudget", name, spec={"selector": {"matchLabels": {"app": name}}, **spec})


def placements(cluster):
    return {each["metadata"]["name"]: each["spec"].get("nodeName") for each in cluster.objects("pods")}


def dump(cluster, *kinds):
    """What ``kubectl get KINDS -A`` would print; everything by default."""
    return [each for kind in kinds or cluster.apiserver.registry.by_name for each in cluster.list(kind)]
