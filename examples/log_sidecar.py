"""Two containers share a volume: the app writes a log file, and a sidecar tails it."""

from kubesim import Cluster

POD = """
apiVersion: v1
kind: Pod
metadata:
  name: web
  annotations:
    kubesim.dev/writes.app: "/var/log/app/access.log 10s GET /item/%d 200"
    kubesim.dev/tails.shipper: /logs/access.log
spec:
  containers:
  - name: app
    image: docker.io/library/nginx:1.27
    volumeMounts: [{name: logs, mountPath: /var/log/app}]
  - name: shipper
    image: docker.io/library/fluentd:1.17
    volumeMounts: [{name: logs, mountPath: /logs, readOnly: true}]
  volumes:
  - name: logs
    emptyDir: {}
"""


def main() -> None:
    """Let the app write for a minute and read the sidecar's log."""
    with Cluster(nodes=1, seed=1) as cluster:
        cluster.apply(POD)
        cluster.run_until("Pod web Ready")
        cluster.run_for("1m")
        shipped = cluster.logs("web", container="shipper")
        print("\n".join(shipped))
        assert len(shipped) >= 5
        assert all(line.startswith("GET /item/") for line in shipped)


if __name__ == "__main__":
    main()
