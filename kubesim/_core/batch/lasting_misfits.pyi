from kubesim._core.batch.residents import ResidentIndex

class LastingMisfits:
    def __init__(self, index: ResidentIndex) -> None: ...
