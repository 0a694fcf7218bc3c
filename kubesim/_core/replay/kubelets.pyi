from collections.abc import Callable

from kubesim._core.replay.attempts import Attempt
from kubesim._core.replay.progress import Containers, Progress
from kubesim._core.replay.store import DirectPodStore
from kubesim._core.replay.watch import PodHandler

class DirectKubelets(PodHandler):
    on_pod: Callable[[Attempt], object] | None
    tainted_nodes: set[int]
    def __init__(self, store: DirectPodStore, progress: Progress) -> None: ...
    def power_off(self, name: str) -> None: ...
    def power_on(self, name: str) -> None: ...

class DirectContainers(Containers):
    def __init__(self, kubelets: DirectKubelets) -> None: ...
