"""Kinds that a cluster serves as soon as somebody applies one: their definitions, and what is checked beyond the schemas.

A cluster that does not use them has no CustomResourceDefinition of them. Other clients apply the definitions first: they are what
``kubesim definitions`` prints.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from kubesim.api import storage_driver
from kubesim.apiserver.requests import create
from kubesim.cluster.front_door import Door
from kubesim.controllers.volume import snapshots
from kubesim.kubelet.models import behaviors
from kubesim.kubelet.stages.definition import DEFINITION as STAGES
from kubesim.kubelet.stages.functions import FUNCTIONS
from kubesim.kubelet.stages.stage import read_stage
from kubesim.types import Object

DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"


class Offer(NamedTuple):
    """A definition, and a function that tells what is wrong with an object: (path, sentence)."""

    definition: Object
    check: Callable[[Object], Iterable[tuple[str, str]]]


OFFERS = {
    offer.definition["metadata"]["name"]: offer
    for offer in (
        Offer(behaviors.DEFINITION, behaviors.check),
        Offer(STAGES, lambda stage: read_stage(stage, FUNCTIONS)[1]),
        *(Offer(definition, lambda obj: ()) for definition in snapshots.DEFINITIONS),
    )
}
CHECKS = {**{name: offer.check for name, offer in OFFERS.items()}, storage_driver.DRIVERS: storage_driver.check}


def _version_of(definition: Object) -> str:
    spec = definition["spec"]
    return f"{spec['group']}/{spec['versions'][0]['name']}"


def serve_offered(apiserver: Door, objects: Iterable[Object]) -> None:
    """Have the kinds of these objects and of their groups served that are offered and not there yet.

    No time passes in a control plane of one process.
    """
    wanted = {obj["apiVersion"] for obj in objects}
    names = [name for name, offer in OFFERS.items() if _version_of(offer.definition) in wanted and name not in apiserver.registry.by_name]
    for name in names:
        if apiserver.peek(DEFINITIONS, "", name) is None:
            apiserver.call(create(DEFINITIONS, "", OFFERS[name].definition))
    while any(name not in apiserver.registry.by_name for name in names):
        apiserver.kernel.run_due(apiserver.kernel.next_time())


def wrong_values(resource: str, obj: Object) -> Iterable[tuple[str, str]]:
    """What is wrong with an object that only a simulator can tell: it says how something behaves, and means nothing."""
    check = CHECKS.get(resource)
    return () if check is None else check(obj)
