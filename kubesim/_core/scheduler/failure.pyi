from kubesim._core.scheduler.pods import PodInfo

class Failure:
    message: str
    plugins: tuple[str, ...]
    is_error: bool
    nominated: str | None
    victims: tuple[PodInfo, ...]
    violation_count: int
    post_filter_message: str
    reasons: tuple[str, ...] | None
    def __init__(
        self,
        message: str,
        plugins: tuple[str, ...],
        is_error: bool = False,
        nominated: str | None = None,
        victims: tuple[PodInfo, ...] = (),
    ) -> None: ...
    @property
    def reason(self) -> str: ...
