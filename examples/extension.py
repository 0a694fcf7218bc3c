"""An aggregated API and a validating admission webhook, both as Python functions."""

from typing import Any

from kubesim import ApiError, Cluster
from kubesim.testing import builders

Object = dict[str, Any]
LEVELS = {"north": 71, "south": 12}
REGISTRATION = """
apiVersion: v1
kind: Service
metadata: {name: water}
spec: {type: ExternalName, externalName: water.example}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.water.example}
spec: {group: water.example, version: v1, groupPriorityMinimum: 100, versionPriority: 10, service: {namespace: default, name: water}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: frozen}
webhooks:
- name: frozen.water.example
  clientConfig: {url: "https://frozen.example/"}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [UPDATE, DELETE], resources: [configmaps]}]
  sideEffects: None
  admissionReviewVersions: [v1]
"""


def gauges(request: Object) -> Object:
    """The API ``gauges.water.example``: its discovery document, a list, one object."""
    _, _, group, version, *rest = request["path"].split("/")
    if not rest:
        gauge = {"name": "gauges", "singularName": "gauge", "namespaced": False, "kind": "Gauge", "verbs": ["get", "list"]}
        return {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": f"{group}/{version}", "resources": [gauge]}
    found = [{"kind": "Gauge", "apiVersion": "water.example/v1", "metadata": {"name": name}, "level": LEVELS[name]} for name in LEVELS]
    if len(rest) == 1:
        return {"kind": "GaugeList", "apiVersion": "water.example/v1", "metadata": {}, "items": found}
    return next(each for each in found if each["metadata"]["name"] == rest[1])


def refuse(review: Object) -> Object:
    """The webhook: deny every request."""
    response = {"uid": review["request"]["uid"], "allowed": False, "status": {"message": "the books are closed"}}
    return {"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "response": response}


def main() -> None:
    """Read from the aggregated API, then try a delete that the webhook denies."""
    with Cluster(nodes=0) as cluster:
        cluster.webhooks.register("default/water", gauges)
        cluster.webhooks.register("https://frozen.example/", refuse)
        cluster.apply(REGISTRATION, builders.config_map("books", year="2026"))
        cluster.run_until("APIService v1.water.example Available")
        for gauge in cluster.list("Gauge"):
            print(f"{gauge['metadata']['name']}: {gauge['level']} cm")
        assert cluster.get("Gauge", "south")["level"] == 12
        try:
            cluster.delete("ConfigMap", "books")
        except ApiError as error:
            print(error.message)
            assert error.message == 'admission webhook "frozen.water.example" denied the request: the books are closed'


if __name__ == "__main__":
    main()
