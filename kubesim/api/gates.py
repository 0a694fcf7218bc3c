"""Named behaviours of Kubernetes: upstream's feature gates, and names of our own for the changes that had no gate.

``tools/api_data/gates.toml`` says which of upstream's gates are modelled.
"""

from functools import cache

from kubesim.api import data

Version = tuple[int, int]  # minor and patch

# The first version with each change that had no gate. A fix that was backported has one entry for each minor version.
UNGATED: dict[str, tuple[Version, ...]] = {
    "AnyAntiAffinityTermRequeues": ((37, 0),),  # a waiting Pod is retried when a Pod goes that matched one term, and no longer only all
    "BalanceByChange": ((36, 0),),  # the balance score is the change that the Pod makes, and no longer the node's balance with it
    "ControllersReadOwnWrites": ((36, 0),),  # a controller waits until its caches show its writes (KEP-5647)
    "EmptySelectorsSelectAll": ((38, 0),),  # also in a spread constraint, and in a PodDisruptionBudget during preemption
    "ExactNamespaceSelectors": ((35, 10), (36, 6)),  # a namespace selector with NotIn or DoesNotExist no longer selects all namespaces
    "ExactOrdinals": ((38, 0),),  # the Pod web-01 is no member of the StatefulSet web
    "HPAIgnoresOverhead": ((38, 0),),  # the utilization of a Pod with Pod-level requests no longer counts its overhead
    "ImageLocalityCountsVolumes": ((36, 0),),  # the images of volumes add to the score
    "ImageLocalityDividesByVolumes": ((37, 0),),  # and they raise the sum that gets the highest score, as containers do
    "MaxUnavailableAbovePartition": ((38, 0),),  # a StatefulSet's maxUnavailable applies only to the Pods that may be updated
    "OnDeleteCompletesUpdate": ((37, 0),),  # a StatefulSet with the strategy OnDelete also moves its currentRevision on
    "OnlyRegisteredEventsRequeue": ((37, 0),),  # a plugin that waits for a new node no longer waits for a change of taints too
    "ParallelScalesDownFirst": ((38, 0),),  # a Parallel StatefulSet deletes Pods before it creates any, so no quota holds that up
    "PodLevelRequestsScore": ((38, 0),),  # NodeResourcesFit scores a Pod by its Pod-level requests, and not by its containers'
    "PodsWakeAllBudgets": ((38, 0),),  # a Pod's change syncs all its PodDisruptionBudgets, also those that its labels have left
    "SubRequestScoring": ((35, 0),),  # DynamicResources prefers nodes that have an earlier entry of firstAvailable
    "UnknownProbePortIsNamed": ((37, 0),),  # a probe's port name that its container lacks is no longer parsed as a number
    "WorkloadsV1beta1": ((37, 0),),  # PodGroup is v1beta1, GenericWorkload includes GangScheduling, and groups take part in preemption
}
# The gates that a patch turned off again, for the rest of its minor version.
WITHDRAWN: dict[str, Version] = {"MaxUnavailableStatefulSet": (35, 4)}
# The programs also accept the gates of client-go, and two that stand for many. Upstream's list of gates has none of these.
UNLISTED = (
    "AllAlpha", "AllBeta", "AtomicFIFO", "ClientsAllowCARotation", "ClientsAllowCBOR", "ClientsAllowTLSCacheGC", "ClientsPreferCBOR",
    "InOrderInformers", "InOrderInformersBatchProcess", "InformerResourceVersion", "UnlockWhileProcessingFIFO", "WatchListClient",
)  # fmt: skip


@cache
def is_on_by_default(name: str, version: Version) -> bool:
    """Return whether a version has a behaviour unless a gate is set. Raises KeyError for an unknown name."""
    minor, _ = version
    if name in UNGATED:
        return any(version >= first for first in UNGATED[name] if first[0] == minor) or version >= UNGATED[name][-1]
    if name in WITHDRAWN and WITHDRAWN[name] <= version < (WITHDRAWN[name][0] + 1, 0):
        return False
    return minor in data.load("gates")["onByDefault"][name]


def gate_warning(name: str) -> str:
    """Return why setting a gate does not do what it does upstream, or "" if it does."""
    return "" if name in data.load("gates")["modelled"] else "has no effect, because kubesim does not model this gate"


def all_gates() -> list[str]:
    """Return the names of the gates that any simulated version has."""
    return [*data.load("gates")["onByDefault"], *UNLISTED]


def field_warning(name: str) -> str:
    """Return what is not simulated of the fields that a gate lets the apiserver store, or ""."""
    text: str = data.load("gates")["warned"].get(name, "")
    return text
