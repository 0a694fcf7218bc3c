"""A hypothesis strategy for a workload together with the objects that it needs, and those that refer to it."""

from hypothesis import strategies as st

from kubesim.api import meta
from kubesim.api.plain import copy
from kubesim.testing import builders
from kubesim.testing.generate.objects import (
    NAMES,
    REPLICAS,
    SOMETIMES,
    Names,
    Objects,
    add_gpu,
    daemon_sets,
    deployments,
    stateful_sets_with,
)
from kubesim.types import Object

NAMESPACES = st.sampled_from(("default", "team"))
PRIORITIES = st.sampled_from((0, 1_000, -10))
BUDGETS: Objects = st.sampled_from(({}, {"maxUnavailable": 1}, {"minAvailable": 1}, {"minAvailable": "100%"}))
CLAIM_SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
WITH_CLAIMS: Objects = st.just(
    {"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": CLAIM_SPEC}], "podManagementPolicy": "OrderedReady"}
)


@st.composite
def applications(draw: st.DrawFn, names: Names = NAMES, *, namespaces: Names = NAMESPACES, constraints: bool = False) -> list[Object]:
    """Lists for ``Cluster.apply``: a Deployment, StatefulSet or DaemonSet, and then its Namespace and Service.

    Some have a PriorityClass or a PodDisruptionBudget, or ask for a GPU. A StatefulSet has volume claims. A list can be applied over
    any earlier one, which edits a workload of the same name. ``constraints`` is as in ``pods``.
    """
    namespace = draw(namespaces)
    stateless = deployments(names, constraints=constraints)
    stateful = stateful_sets_with(WITH_CLAIMS, names, REPLICAS, constraints, namespace)
    daemons = daemon_sets(names, constraints=constraints).map(_without_surge)
    workload = draw(stateless | stateful | daemons)
    if workload["kind"] == "StatefulSet" and "volumeClaimTemplates" not in workload["spec"]:
        workload = draw(stateless)  # ``stateful_sets`` has drawn that name in this example, and claims cannot be added
    workload["metadata"]["namespace"] = namespace
    template = workload["spec"]["template"]
    app = meta.labels_of(template)["app"]
    objects = [workload, builders.namespace(namespace), builders.service(app, namespace=namespace)]
    if draw(SOMETIMES):
        add_gpu(template["spec"])
    if priority := draw(PRIORITIES):
        name = template["spec"]["priorityClassName"] = "high" if priority > 0 else "low"
        objects.append({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": priority})
    if budget := draw(BUDGETS):
        metadata = {"name": app, "namespace": namespace}
        spec = {"selector": {"matchLabels": {"app": app}}, **budget}
        objects.append({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata, "spec": spec})
    return copy(objects)


def _without_surge(daemon_set: Object) -> Object:
    """As upstream, a DaemonSet with a surge replaces a rejected Pod without back-off, and then takes days to delete the failed ones."""
    if "rollingUpdate" in daemon_set["spec"].get("updateStrategy", ()):
        del daemon_set["spec"]["updateStrategy"]
    return daemon_set
