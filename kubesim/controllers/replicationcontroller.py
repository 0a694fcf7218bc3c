"""The ReplicationController controller. It reuses the ReplicaSet controller; the older kind differs mainly in that its selector is a map.

Upstream: pkg/controller/replication (replication_controller.go, conversion.go), which is also an adapter over the ReplicaSet controller.
"""

from collections.abc import Mapping

from kubesim.api.selectors import Selector, from_labels
from kubesim.controllers.common.adoption import SelectorOf
from kubesim.controllers.manager.contract import Indexes, Mapper, enqueue_own_key
from kubesim.controllers.replicaset import RESOURCE as REPLICA_SETS
from kubesim.controllers.replicaset import ReplicaSetController, by_controller, pod_mapper
from kubesim.types import Object

RESOURCE = "replicationcontrollers"


def selector_of(controller: Object) -> Selector:
    return from_labels(controller["spec"]["selector"])


class ReplicationControllerController(ReplicaSetController):
    """Reconciles ReplicationControllers by ``namespace/name``."""

    name = "replicationcontroller-controller"
    service_account = "replication-controller"
    component = "replication-controller"  # the source in its Events
    resource = RESOURCE
    activated_by = (resource,)  # the event handlers are added only once a ReplicationController exists
    selector_of: SelectorOf = staticmethod(selector_of)
    reports_terminating_replicas = False  # the status has no ``terminatingReplicas``
    watches: Mapping[str, Mapper] = {RESOURCE: enqueue_own_key, "pods": pod_mapper("ReplicationController", RESOURCE, selector_of)}
    # The inherited code looks up ReplicaSets by their controller, so it needs this index here too.
    indexes: Mapping[str, Indexes] = {REPLICA_SETS: {"controller": by_controller}}
    rate_limited_resources = frozenset((RESOURCE,))  # this controller's updates of these resources go through its rate limiter


CONTROLLER = ReplicationControllerController
