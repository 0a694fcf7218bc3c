"""An operator on the official client: each Site gets one Secret. It exits on an error, and relies on being restarted.

    kubesim explore examples/operator/scenario.yaml -- python examples/operator/key_operator.py

With ``--bug`` it lets the apiserver generate the Secret's name, and makes a second one after a restart.
"""

import sys

from kubernetes import client, config, watch

config.load_kube_config()
for event in watch.Watch().stream(client.CustomObjectsApi().list_cluster_custom_object, "example.com", "v1", "sites"):
    if event["type"] == "ADDED":
        site = event["object"]["metadata"]
        owner = {"apiVersion": "example.com/v1", "kind": "Site", "name": site["name"], "uid": site["uid"]}
        metadata = {"generateName" if "--bug" in sys.argv else "name": f"{site['name']}-key", "ownerReferences": [owner]}
        try:
            client.CoreV1Api().create_namespaced_secret(site["namespace"], {"metadata": metadata})
        except client.ApiException as error:
            if error.status != 409:
                raise
