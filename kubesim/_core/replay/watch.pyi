from kubesim._core.replay.attempts import AttemptLog
from kubesim._core.replay.steps import Actor, Steps

class PodHandler(Actor): ...

class PodWatch(Actor):
    scheduler: PodHandler
    kubelets: PodHandler
    def __init__(self, steps: Steps, log: AttemptLog, latency_ns: int) -> None: ...
