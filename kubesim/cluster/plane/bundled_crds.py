"""The CustomResourceDefinitions that are bundled with kubesim, and extra validation for some custom resources.

``Cluster.apply`` installs a bundled definition when a manifest first uses its API group, so other clusters do not have it. External clients
must apply the definitions themselves; ``kubesim definitions`` prints them.
"""

from collections.abc import Callable, Iterable, Sequence

from kubesim.api import storage_driver
from kubesim.api.meta import name_of
from kubesim.api.reading.documents import value_at
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import create, patch
from kubesim.cluster.plane.api_client import ApiClient
from kubesim.controllers.volume import snapshots
from kubesim.hosting.threads import in_process, sleep
from kubesim.kernel.time import MILLISECOND, MINUTE
from kubesim.kubelet.models import behaviors
from kubesim.kubelet.stages.definition import DEFINITION as STAGES
from kubesim.types import Object

DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
NODE_POOLS = "nodepools.karpenter.sh"


def _check_node_pool(obj: Object) -> Iterable[tuple[str, str]]:
    from kubesim.autoscaler.karpenter.node_pools import extra_validation_errors  # imported late, because few clusters have NodePools

    return extra_validation_errors(obj)


def _stage_errors(stage: Object) -> Sequence[tuple[str, str]]:
    from kubesim.kubelet.stages.functions import FUNCTIONS
    from kubesim.kubelet.stages.stage import read_stage

    return read_stage(stage, FUNCTIONS)[1]


# kubesim's Behavior, which configures how simulated containers act; kwok's Stage; and the kinds of volume snapshots.
BUNDLED_CRDS = (behaviors.DEFINITION, STAGES, *snapshots.DEFINITIONS)
# By resource name, a function that validates an object further than its schema does, and yields (field path, message) pairs.
CHECKS: dict[str, Callable[[Object], Iterable[tuple[str, str]]]] = {
    name_of(behaviors.DEFINITION): behaviors.check,
    name_of(STAGES): _stage_errors,
    storage_driver.DRIVERS: storage_driver.check,
    NODE_POOLS: _check_node_pool,
}


def _version_of(definition: Object) -> str:
    spec = definition["spec"]
    return f"{spec['group']}/{spec['versions'][0]['name']}"


def install_bundled_crds(apiserver: ApiClient, objects: Sequence[Object]) -> None:
    """Install the bundled CRDs of the API versions that ``objects`` use. Skip a CRD that is among ``objects`` or is already served."""
    used_versions = {obj["apiVersion"] for obj in objects}
    given_crd_names = {obj["metadata"].get("name") for obj in objects if obj["kind"] == "CustomResourceDefinition"}
    for definition in BUNDLED_CRDS:
        name = name_of(definition)
        if _version_of(definition) in used_versions and name not in given_crd_names and name not in apiserver.registry.by_name:
            if apiserver.peek(DEFINITIONS, "", name) is None:
                apiserver.call(create(DEFINITIONS, "", definition))
            await_served(apiserver, name, before=None)
    if _version_of(behaviors.DEFINITION) in used_versions and behaviors.RESOURCE not in given_crd_names:
        _add_missing_settings(apiserver)


def _add_missing_settings(apiserver: ApiClient) -> None:
    """Update the definition of Behaviors in a cluster that a release with fewer settings has saved."""
    stored = apiserver.peek(DEFINITIONS, "", behaviors.RESOURCE)
    fields = stored and value_at(stored["spec"]["versions"][0], "schema.openAPIV3Schema.properties.spec.properties")
    if fields and behaviors.SETTING_BY_FIELD.keys() - fields.keys():
        before = apiserver.registry.by_name.get(behaviors.RESOURCE)
        apiserver.call(patch(DEFINITIONS, "", behaviors.RESOURCE, {"spec": {"versions": behaviors.DEFINITION["spec"]["versions"]}}))
        await_served(apiserver, behaviors.RESOURCE, before)


def await_served(apiserver: ApiClient, name: str, before: Resource | None) -> None:
    """Run the simulation until the CustomResourceDefinition ``name``, which was just written, is served or its names are rejected.

    ``before`` is the resource that was served under that name before the write. With a single-process control plane, no virtual time
    passes.
    """
    kernel = apiserver.kernel
    deadline_ns = kernel.now_ns + MINUTE
    # ``next_time`` is the time of the simulation's next event, and negative if there is none.
    while _spec_id_of(apiserver.registry.by_name.get(name)) == _spec_id_of(before) and 0 <= kernel.next_time() <= deadline_ns:
        conditions = value_at(apiserver.peek(DEFINITIONS, "", name), "status.conditions") or ()
        if any(each["type"] == "NamesAccepted" and each["status"] == "False" for each in conditions):
            return
        if in_process(kernel):  # the caller is a simulated process, so it must sleep instead of running the event loop
            sleep(kernel, MILLISECOND)
        else:
            kernel.run_due(kernel.next_time())


def _spec_id_of(resource: Resource | None) -> object:
    """Each of several apiservers has a ``Resource`` of its own, so another one need not mean a new definition."""
    return None if resource is None or resource.codec is None else resource.codec.spec_id


def extra_validation_errors(resource: str, obj: Object) -> Iterable[tuple[str, str]]:
    """Return the errors that a schema cannot detect, such as an unparsable setting in a Behavior, as (field path, message) pairs."""
    check = CHECKS.get(resource)
    return () if check is None else check(obj)
