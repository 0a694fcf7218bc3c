"""The operations of the table in bulk_rows.py. Each changes all objects of a row in a loop, and returns the check of its end state."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from bench.growth import objects
from bench.growth.bulk_rows import DAEMON_SET_COUNT, NAMESPACE, OBJECTS_PER_NODE, Row, app_name
from bench.shapes import Object
from kubesim import Cluster
from kubesim.api.meta import name_of, owner_references_of, uid_of

Check = Callable[[], None]
VERSION = "example.com/version"  # an annotation


class HttpWriter:
    """Offers the writing methods of ``Cluster`` over HTTP, for Deployments."""

    PATH = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"

    def __init__(self, client: Any) -> None:
        self._client = client

    def apply(self, deployments: list[Object]) -> None:
        """Create or update each Deployment by server-side apply."""
        for each in deployments:
            self._client.patch(f"{self.PATH}/{each['metadata']['name']}?fieldManager=bench&force=true", each, "apply")

    def scale(self, kind: str, name: str, replicas: int) -> None:
        """Set the replicas."""
        self._client.patch(f"{self.PATH}/{name}/scale", {"spec": {"replicas": replicas}})

    def delete(self, kind: str, name: str, **options: str) -> None:
        """Delete a Deployment."""
        self._client.delete(f"{self.PATH}/{name}", options)


class ObjectOperations:
    """The operations on ``size`` objects. ``writer`` is the cluster, or an ``HttpWriter``."""

    def __init__(self, row: Row, size: int, cluster: Cluster, writer: Any) -> None:
        self.row = row
        self.cluster = cluster
        self._writer = writer
        self._count = DAEMON_SET_COUNT if row.kind == "DaemonSet" else size
        self._version = 1
        nodes = [name_of(node) for node in cluster.objects("Node")]
        self._pods_each = len(nodes) if row.kind == "DaemonSet" else row.dependents.get("Pod", 0)
        of_nodes = [each for name in nodes for each in objects.on_node(name, row.features, 2 * OBJECTS_PER_NODE, 2 * OBJECTS_PER_NODE)]
        of_cluster = objects.cluster_wide(row.features, attach_limit=100) + objects.in_namespace(NAMESPACE, row.features)
        cluster.apply(of_cluster, of_nodes, row.beside(size))
        cluster.run_until_converged()
        self._earlier_uids = {uid_of(each) for kind in (row.kind, *row.dependents) for each in cluster.objects(kind)}

    def create(self) -> Check:
        """Apply the objects."""
        batch = []
        for number in range(self._count):
            main, *others = self.row.build(number, self._version)
            main["metadata"]["annotations"] = {VERSION: str(self._version)}
            batch += [main, *others]
        self._writer.apply(batch)
        return self._check_running

    recreate = create

    def update(self) -> Check:
        """Apply their next version."""
        self._version += 1
        return self.create()

    def scale_to_zero(self) -> Check:
        """Scale each to no replica."""
        self._scale(0)
        return partial(self._check_none, "Pod")

    def scale_up(self) -> Check:
        """Scale each to one replica."""
        self._scale(1)
        return self._check_running

    def orphan(self) -> Check:
        """Delete the objects, and leave their dependents."""
        pod_uids = self._uids("Pod")
        self._delete("Orphan")

        def check() -> None:
            self._check_none(self.row.kind)
            assert self._uids("Pod") == pod_uids, "Pods have come or gone"
            owners = [owner for each in self._dependents() for owner in owner_references_of(each)]
            assert all(owner["kind"] != self.row.kind for owner in owners), "a dependent still has its owner"

        return check

    def adopt(self) -> Check:
        """Create the owners of the orphans again."""
        pod_uids = self._uids("Pod")
        self.create()

        def check() -> None:
            self._check_running()
            assert self._uids("Pod") == pod_uids, "Pods have come or gone"
            assert all(map(owner_references_of, self._dependents())), "an orphan is left"

        return check

    def replace(self) -> Check:
        """Delete the objects and create them under the same names, while their dependents still exist."""
        old_uids = set(map(uid_of, self._dependents()))
        self._delete("Background")
        self.create()

        def check() -> None:
            self._check_running()
            assert old_uids.isdisjoint(map(uid_of, self._dependents())), "a dependent of a deleted owner is left"

        return check

    def delete(self) -> Check:
        """Delete the objects in the background."""
        self._delete("Background")
        return partial(self._check_none, self.row.kind, *self.row.dependents)

    def delete_foreground(self) -> Check:
        """Delete the objects after their dependents."""
        self._delete("Foreground")
        return partial(self._check_none, self.row.kind, *self.row.dependents)

    def _scale(self, replicas: int) -> None:
        for number in range(self._count):
            self._writer.scale(self.row.kind, app_name(number), replicas)

    def _delete(self, policy: str) -> None:
        for number in range(self._count):
            self._writer.delete(self.row.kind, app_name(number), propagationPolicy=policy)

    def _objects(self, kind: str) -> list[Object]:
        """Return the objects of a kind that the operations have caused."""
        return [each for each in self.cluster.objects(kind) if uid_of(each) not in self._earlier_uids]

    def _uids(self, kind: str) -> set[str]:
        return set(map(uid_of, self._objects(kind)))

    def _dependents(self) -> list[Object]:
        return [each for kind in self.row.dependents for each in self._objects(kind)]

    def _check_none(self, *kinds: str) -> None:
        for kind in kinds:
            left = self._objects(kind)
            assert not left, f"{len(left)} objects of kind {kind} are left"

    def _check_running(self) -> None:
        """Check that all objects have the latest version and their dependents, and that no Pod, claim or Service waits."""
        found = self._objects(self.row.kind)
        assert [each["metadata"]["annotations"][VERSION] for each in found] == [str(self._version)] * self._count
        for kind, count_each in self.row.dependents.items():
            assert len(self._objects(kind)) >= count_each * self._count, f"objects of kind {kind} are missing"
        if template := found[0].get("spec", {}).get("template"):
            images = [image_of(pod) for pod in self._objects("Pod")]
            assert images == [image_of(template)] * self._pods_each * self._count, "the Pods are not those of the templates"
        assert not self.cluster.waits(), self.cluster.waits()[:3]


class NodeOperations:
    """The operations on ``size`` nodes. Twice as many others stay, so that the zone counts as healthy and can take all Pods."""

    def __init__(self, row: Row, size: int, cluster: Cluster) -> None:
        self.row = row
        self.cluster = cluster
        self._size = size
        self._names: list[str] = []

    def add(self) -> Check:
        """Add the nodes one by one, and then a workload for each node of the cluster."""
        self._names = [name for _ in range(self._size) for name in self.cluster.add_nodes(1)]
        self.cluster.run_for("5s")
        self.cluster.apply([each for number in range(3 * self._size) for each in self.row.build(number, 1)])
        return partial(self._check, ready_count=3 * self._size, are_empty=False)

    def fail(self) -> Check:
        """Power the nodes off. Their Pods are replaced, and stay terminating."""
        for name in self._names:
            self.cluster.fail_node(name)
        return partial(self._check, ready_count=2 * self._size, are_empty=True)

    def restore(self) -> Check:
        """Boot the nodes, and move Pods to them by a rollout."""
        for name in self._names:
            self.cluster.restore_node(name)
        self.cluster.run_for("30s")
        self.cluster.apply([each for number in range(3 * self._size) for each in self.row.build(number, 2)])
        return partial(self._check, ready_count=3 * self._size, are_empty=False)

    def drain(self) -> Check:
        """Drain the nodes, one after another."""
        self.cluster.drain(*self._names)
        return partial(self._check, ready_count=3 * self._size, are_empty=True)

    def remove(self) -> Check:
        """Remove the nodes."""
        for name in self._names:
            self.cluster.remove_node(name)

        def check() -> None:
            self._check(ready_count=2 * self._size, are_empty=True)
            left = {name_of(each) for kind in ("Node", "Lease", "CSINode") for each in self.cluster.objects(kind)}
            assert left.isdisjoint(self._names), "objects of a removed node are left"

        return check

    def _check(self, ready_count: int, are_empty: bool) -> None:
        conditions = [each for node in self.cluster.objects("Node") for each in node["status"]["conditions"]]
        assert sum(each["type"] == "Ready" and each["status"] == "True" for each in conditions) == ready_count
        pods = [pod for pod in self.cluster.objects("Pod") if "deletionTimestamp" not in pod["metadata"]]
        assert [pod["status"]["phase"] for pod in pods] == ["Running"] * 3 * self._size
        assert {pod["spec"]["nodeName"] for pod in pods}.isdisjoint(self._names) == are_empty


def image_of(pod: Object) -> str:
    """The image of a Pod or a template."""
    return pod["spec"]["containers"][0]["image"]


@contextmanager
def operations_of(row: Row, size: int, seed: int) -> Iterator[ObjectOperations | NodeOperations]:
    """Start a cluster for a row."""
    node_count = {"Node": 2 * size, "DaemonSet": size}.get(row.kind, size // OBJECTS_PER_NODE)
    if row.access == "http":
        from kubesim.server.embedded import Embedded  # only this row needs the extra "server"

        with Embedded(node_count, seed) as served:
            yield ObjectOperations(row, size, served.cluster, HttpWriter(served.client))
        return
    with Cluster(nodes=node_count, seed=seed, control_planes=3 if row.access == "ha" else 1) as cluster:
        yield NodeOperations(row, size, cluster) if row.kind == "Node" else ObjectOperations(row, size, cluster, cluster)
