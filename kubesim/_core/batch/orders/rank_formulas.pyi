BY_JOB: int
BY_OWNER: int
BY_POSITION: int

class Source:
    def __init__(self, index: int, values: object, unit: float = 1) -> None: ...
