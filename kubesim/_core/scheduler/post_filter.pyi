from kubesim._core.kernel.random import Stream
from kubesim.scheduler.plugins.default_preemption import DefaultPreemption

class PostFilter:
    def __init__(
        self, before: tuple[str, ...], after: tuple[str, ...], preemption: DefaultPreemption | None, stream: Stream | None
    ) -> None: ...
