from collections.abc import Callable
from typing import Any

from kubesim.types import Object

class Completer:
    def __init__(self, rules_of: Callable[[str], tuple[Any, ...]]) -> None: ...
    def complete(self, obj: Object, name: str) -> Object: ...
