from kubesim._core.scheduler.cache import Cache
from kubesim._core.scheduler.changes import ChangeLog
from kubesim._core.scheduler.gpus import GpuColumns
from kubesim._core.scheduler.placement import Rows
from kubesim._core.scheduler.residents import PodAccounting
from kubesim._core.scheduler.undo import UndoLog
from kubesim.scheduler.state.gangs import Gangs

class EngineCore:
    rows: Rows
    gpus: GpuColumns
    cache: Cache
    pod_accounting: PodAccounting
    undo_log: UndoLog
    node_log: ChangeLog
    start_log: ChangeLog
    gangs: Gangs
    def __init__(self, cache: Cache, gangs: Gangs) -> None: ...
