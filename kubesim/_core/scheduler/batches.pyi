from collections.abc import Callable

from kubesim._core.scheduler.cycle import CompiledCycle
from kubesim._core.scheduler.outcomes import Outcomes
from kubesim._core.scheduler.waiting import QueuedPod
from kubesim.kernel.loop import Kernel
from kubesim.kernel.wake import Wakeup
from kubesim.scheduler.state.gangs import Gangs
from kubesim.scheduler.state.node_table import NodeTable

class BatchRunner:
    wakeup: Wakeup
    may_pause: bool
    chosen_node: object
    measure: Callable[..., object] | None
    def __init__(
        self,
        kernel: Kernel,
        table: NodeTable,
        outcomes: Outcomes,
        cycles: dict[str, CompiledCycle],
        python_cycle: Callable[[QueuedPod, int], int],
        gang_index: Gangs | None,
        batch_max: int,
    ) -> None: ...
    @property
    def is_stopped(self) -> bool: ...
    def become_ready(self) -> None: ...
    def begin_cycle(self) -> None: ...
    def pause(self) -> None: ...
    def stop(self) -> None: ...
    def run(self) -> None: ...
    def set_timer(self) -> int: ...
    def move_timer_to_background(self) -> None: ...
    def await_timer(self) -> None: ...
