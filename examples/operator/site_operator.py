"""A kopf operator: one Job builds each Site, and the Site's status reports when it is complete.

The Job is named after its Site, which makes retries idempotent. With ``generateName``, a retry after a lost response would create a
second Job, as ``test_site_operator.py`` shows.
"""

import kopf
from kubernetes import client, config

GROUP, VERSION, PLURAL = "example.com", "v1", "sites"


def job(name: str, image: str) -> dict:
    """The Job that builds a Site."""
    pod = {"restartPolicy": "Never", "containers": [{"name": "build", "image": image}]}
    return {"metadata": {"name": f"build-{name}", "labels": {"site": name}}, "spec": {"template": {"spec": pod}}}


@kopf.on.create(GROUP, VERSION, PLURAL)
def build(name, namespace, spec, **_):
    """Create the Job, unless an earlier attempt did."""
    body = job(name, spec["image"])
    kopf.adopt(body)
    with config.new_client_from_config() as api:
        try:
            client.BatchV1Api(api).create_namespaced_job(namespace, body)
        except client.ApiException as error:
            if error.status != 409:
                raise


@kopf.on.field("batch", "v1", "jobs", labels={"site": kopf.PRESENT}, field="status.succeeded", value=kopf.PRESENT)
def built(body, namespace, **_):
    """Mark the Site as built when its Job completes. ``on.event`` would not retry after an API error."""
    condition = {"type": "Built", "status": "True", "reason": "JobComplete", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    with config.new_client_from_config() as api:
        client.CustomObjectsApi(api).patch_namespaced_custom_object_status(
            GROUP, VERSION, namespace, PLURAL, body["metadata"]["labels"]["site"], {"status": {"conditions": [condition]}}
        )
