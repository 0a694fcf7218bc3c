from typing import Any

from kubesim.types import Object

class Recorder:
    link: Any
    user: str
    def __init__(self, link: Any, user: str, source: str, prototype: Object) -> None: ...

class Correlator(Recorder):
    def event(self, obj: Object, type_: str, reason: str, message: str, field_path: str = "") -> None: ...
    def events(self, obj: Object, field_path: str, *events: tuple[str, str, str]) -> None: ...

class SeriesCorrelator(Recorder):
    def event(self, obj: Object, type_: str, reason: str, message: str, action: str) -> None: ...
