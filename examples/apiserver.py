"""The apiserver in process: optimistic concurrency, a watch, finalizers."""

from kubesim import ApiError, Cluster
from kubesim.testing import builders


def main() -> None:
    """Write to one ConfigMap twice from the same version, watch it, and delete it with a finalizer."""
    with Cluster(nodes=0) as cluster:
        (created,) = cluster.apply(builders.config_map("settings", colour="red"))
        changes = []
        cluster.watch("ConfigMap", changes.append, namespace="default")

        precondition = {"resourceVersion": created["metadata"]["resourceVersion"]}
        cluster.patch("ConfigMap", "settings", {"metadata": precondition, "data": {"colour": "blue"}})
        try:
            cluster.patch("ConfigMap", "settings", {"metadata": precondition, "data": {"colour": "green"}})
        except ApiError as error:
            print(f"the second write fails: {error.code} {error.reason}")
            assert error.code == 409

        cluster.patch("ConfigMap", "settings", {"metadata": {"finalizers": ["example.com/wait"]}}, patch_type="merge")
        cluster.delete("ConfigMap", "settings")
        assert "deletionTimestamp" in cluster.get("ConfigMap", "settings")["metadata"], "it waits for its finalizer"
        cluster.patch("ConfigMap", "settings", {"metadata": {"finalizers": None}}, patch_type="merge")

        cluster.run_for("1s")
        events = [(change.type, change.object["metadata"]["resourceVersion"]) for change in changes]
        for type_, version in events:
            print(f"watch: {type_} at {version}")
        assert [type_ for type_, _ in events][-1] == "DELETED"
        assert [int(version) for _, version in events] == sorted(int(version) for _, version in events)


if __name__ == "__main__":
    main()
