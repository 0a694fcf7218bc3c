"""The inputs of test_convergence.py that ``kubesim.testing.strategies`` lacks. ``further_themes.py`` has those of the lifecycles."""

from dataclasses import replace

from hypothesis import strategies as st

from kubesim.testing import strategies
from kubesim.testing.builders import node
from kubesim.testing.generate.objects import ZONE

SEEDS = st.integers(0, 2**32)
FAULT_KINDS = (
    "crash", "pause", "lose-quorum", "partition", "fail-node", "shutdown-node", "flap-node", "lose-lease", "disk-pressure",
    "memory-pressure", "slow-disk", "image-pull-error", "crash-loop", "oom", "kill-pods", "cordon-node", "drain-node", "slow-link",
    "random-failures", "stuck-termination",
)  # fmt: skip
# The themes with more or fewer branches than most.
LIFECYCLE_COUNTS = {
    "Deployment": 27, "StatefulSet": 27, "DaemonSet": 25, "Job": 38, "ReplicationController": 10, "HorizontalPodAutoscaler": 10,
    "Namespace": 10, "CSIDriver": 12, "ResourceClaim": 10, "ClusterRole": 8,
}  # fmt: skip
# Those of the short suite. With fewer, "StatefulSet", "Service" and "Node" would each miss a planted bug.
SHORT_COUNTS = {
    "Deployment": 6, "StatefulSet": 13, "DaemonSet": 6, "Job": 9, "Service": 6, "Node": 6, "ReplicationController": 2,
    "HorizontalPodAutoscaler": 2, "Namespace": 2, "CSIDriver": 2, "ResourceClaim": 2, "ClusterRole": 2,
}  # fmt: skip


def lifecycle_count(theme):
    return LIFECYCLE_COUNTS.get(theme, 14)


def lifecycle_share(theme):
    """Return the share of a theme's lifecycles that the short suite runs. The count is rounded up."""
    return (SHORT_COUNTS.get(theme, 3) - 0.5) / lifecycle_count(theme)


def has_changes(steps):
    """Hypothesis begins with zero bytes, which drop every step after the creation. That lifecycle must not count as an example."""
    return any(step.operation != "add" for step in steps)


def trip_count(theme):
    """Return how many lifecycles of round trips a theme gets. The short suite runs a quarter."""
    return 8 if theme == "Job" else 4


@st.composite
def component_faults(draw, cluster):
    """A crash, a pause or a slow disk that begins within 90 s, while the workloads start."""
    fault = draw(strategies.faults(cluster, ("crash", "pause", "slow-disk")))
    return {**fault, "at": f"{draw(st.integers(0, 90))}s"}


def nodes_in(zone, count):
    return [node(f"{zone}-{number}", labels={ZONE: zone}) for number in range(count)]


def with_recreate(steps, rng):
    """Give the StatefulSets of a lifecycle the strategy Recreate, at first and in most edits of the strategy."""

    def changed(value):
        if not isinstance(value, dict) or "spec" not in value:
            return value
        is_new_set = value.get("kind") == "StatefulSet"
        if is_new_set or ("updateStrategy" in value["spec"] and rng.random() < 0.7):
            return value | {
                "spec": value["spec"] | {"updateStrategy": {"type": "Recreate"} | ({} if is_new_set else {"rollingUpdate": None})}
            }
        return value

    return [replace(step, arguments=tuple(map(changed, step.arguments))) for step in steps]
