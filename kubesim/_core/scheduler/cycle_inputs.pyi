from kubesim._core.scheduler.scan import Scan, Step

HAS_DEVICES: str
NAMES_NODE: str
NO_NODES: str
OTHER: str

class FixedPlan:
    def __init__(self, scan: Scan, filters: tuple[Step, ...], later: tuple[Step, ...], samples: bool) -> None: ...
