from kubesim._core.batch.node_resources import NodeResources
from kubesim._core.batch.order import Order
from kubesim._core.batch.timeline import Timeline

class QueueScan:
    def __init__(self, order: Order, resources: NodeResources, timeline: Timeline | None, blocking: bool, yields_misfits: bool) -> None: ...
