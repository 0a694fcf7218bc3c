from collections.abc import Callable
from typing import Any

class NotJson(ValueError):
    path: str

def copy[T](value: T) -> T: ...

class TreeInterner:
    def __init__(self, convert: Callable[[Any], Any], size_max: int, depth_max: int, count_max: int) -> None: ...
    def __call__(self, value: Any) -> Any: ...
