from kubesim._core.replay.steps import Step

class Timers:
    def __init__(self, step: Step, key_count: int) -> None: ...
