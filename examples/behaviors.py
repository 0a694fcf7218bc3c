"""Set container behaviour with custom resources: a kubesim.dev Behavior, then kwok Stages."""

from pathlib import Path

from kubesim import Cluster

HERE = Path(__file__).parent


def main() -> None:
    """Run three containers that leak memory until they are killed, then start Pods with kwok Stages."""
    with Cluster(nodes=2, seed=1) as cluster:
        cluster.apply(HERE / "behaviors.yaml")
        cluster.run_for("2m")
        containers = [pod["status"]["containerStatuses"][0] for pod in cluster.list("Pod")]
        ends = [container["lastState"]["terminated"]["reason"] for container in containers]
        print(f"after two minutes: {', '.join(ends)}")
        assert ends == ["OOMKilled"] * 3

        cluster.delete("Behavior", "leaky-web")
        cluster.run_until("Deployment web available")
        print("without the Behavior they run")

    with Cluster(nodes=2, seed=1) as cluster:
        cluster.apply(HERE / "stages.yaml", HERE / "behaviors.yaml")
        cluster.run_until("Deployment web available")
        events = [event["message"] for event in cluster.list("Event") if event.get("source", {}).get("component") == "kwok_controller"]
        print(f"with Stages, after {cluster.virtual_seconds:.1f} s: {events[0]}")
        assert events == ["Started 1 container(s)"] * 3


if __name__ == "__main__":
    main()
