"""Only compiled code calls its methods."""

from kubesim._core.scheduler.scan import Step
from kubesim.scheduler.state.arrays import Ints

class NodeFits(Step): ...

def filter_codes(verdicts: bytes) -> tuple[Ints, Ints, Ints]: ...
