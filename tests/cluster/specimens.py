"""Small objects for tests of whole installations."""

from kubesim.testing import builders


def named(api_version, kind, name, namespace=None, **rest):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name} | ({"namespace": namespace} if namespace else {}), **rest}


def workload(kind, name="web", **pod):
    obj = builders.deployment(name, pod=pod) | {"kind": kind}
    del obj["spec"]["replicas"]
    if kind != "Job":
        return obj
    obj["spec"]["template"]["spec"]["restartPolicy"] = "Never"
    return named("batch/v1", "Job", name, spec={"template": obj["spec"]["template"]})


def definition(**fields):
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": {"size": {"type": "integer"}, **fields}}}}
    versions = [{"name": name, "served": True, "storage": name == "v1", "schema": {"openAPIV3Schema": schema}} for name in ("v1", "v2")]
    spec = {"group": "example.com", "scope": "Namespaced", "names": {"plural": "kites", "kind": "Kite"}, "versions": versions}
    return named("apiextensions.k8s.io/v1", "CustomResourceDefinition", "kites.example.com", spec=spec)


def kite(version="v1", **spec):
    return named(f"example.com/{version}", "Kite", "red", spec=spec)


def webhook(kind="Mutating"):
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": ["pods", "deployments"]}
    hook = {"name": "pods.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None", "rules": [rule]}
    hook["clientConfig"] = {"service": {"namespace": "default", "name": "hook"}}
    return named("admissionregistration.k8s.io/v1", f"{kind}WebhookConfiguration", "hook", webhooks=[hook])


def operator():
    return [builders.deployment("hook"), builders.service("hook", port=443), webhook()]


def behaving(obj, **settings):
    metadata = obj["metadata"] if obj["kind"] == "Pod" else obj["spec"]["template"]["metadata"]
    metadata["annotations"] = {f"kubesim.dev/{name.replace('_', '-')}": text for name, text in settings.items()}
    return obj


def phases(cluster):
    return cluster.summary()["pods"]["phases"]
