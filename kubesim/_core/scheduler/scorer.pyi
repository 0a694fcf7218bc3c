from kubesim._core.scheduler.score_inputs import ScoreInputs

class Scorer:
    scored_count: int
    def __init__(self, score: object, inputs: ScoreInputs) -> None: ...
