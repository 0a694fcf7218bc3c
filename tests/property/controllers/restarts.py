"""The claim "a restart changes nothing" for kubelets, and for ``save`` and ``load``. ``tests/resync.py`` has it for the control plane."""

from pathlib import Path
from tempfile import TemporaryDirectory

import orjson

from kubesim import Cluster
from kubesim.api.meta import key_of, without_keys
from tests.resync import no_changes

WATCHED_FOR = "30s"  # longer than a kubelet's status period, and than its wait after a refused registration


def store_as_json(cluster):
    """Pass each value through JSON from now on, as an external etcd does. No stored object then shares a part with another.

    The cluster needs ``debug=True``, since the apiserver's fast paths write to the store directly.
    """
    assert cluster.config.debug
    etcd = cluster.apiserver.etcd
    put_if = etcd.put_if

    def put_copy(key, value, *arguments):
        text = orjson.dumps(value, option=orjson.OPT_NON_STR_KEYS)
        return put_if(key, orjson.loads(text), *arguments)

    etcd.put_if = put_copy


def reloaded(cluster):
    """Return the cluster that ``load`` makes of this one."""
    options = {"kubelet": cluster.config.kubelet} if cluster.config.kubelet else {}
    with TemporaryDirectory() as folder:
        path = Path(folder, "saved.json")
        cluster.save(path)
        return Cluster.load(path, **options)


def assert_restarted_kubelets_change_nothing(cluster):
    """In a converged cluster, a kubelet that restarts only renews the heartbeats of its conditions."""
    before = _nodes_of(cluster)
    with no_changes(cluster):
        for kubelet in cluster.parts.kubelets.nodes.values():
            kubelet.disconnect()
            kubelet.reconnect()
        cluster.run_for(WATCHED_FOR)
    assert _nodes_of(cluster) == before, "a restart of the kubelets has changed the Nodes"


def assert_loading_changes_nothing(cluster):
    """A converged cluster that is saved and loaded has nothing to do."""
    loaded = reloaded(cluster)
    with no_changes(loaded):
        loaded.run_for(WATCHED_FOR)
    assert _nodes_of(loaded) == _nodes_of(cluster), "save and load have changed the Nodes"
    assert _lasting_pods_of(loaded) == _lasting_pods_of(cluster), "save and load have changed the Pods"


def _nodes_of(cluster):
    nodes = {}
    for node in cluster.objects("nodes"):
        conditions = [without_keys(each, "lastHeartbeatTime") for each in node["status"]["conditions"]]
        nodes[key_of(node)] = (node["metadata"]["labels"], node["spec"], {**node["status"], "conditions": conditions})
    return nodes


def _lasting_pods_of(cluster):
    """The status of each Pod that has a node, unless it is in a crash loop, which goes on in the background."""
    statuses = {}
    for pod in cluster.objects("pods"):
        containers = pod["status"].get("containerStatuses", ())
        if "nodeName" in pod["spec"] and not any(each["restartCount"] for each in containers):
            statuses[key_of(pod)] = pod["status"]
    return statuses
