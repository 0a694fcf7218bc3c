from typing import Any

from kubesim._core.replay.infos import Infos
from kubesim._core.scheduler.batches import Batches

class Watcher:
    def __init__(self, loop: Batches, infos: Infos | None, events: tuple[Any, Any, Any], shows_objects: bool) -> None: ...
