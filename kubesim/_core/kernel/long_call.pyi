from kubesim.kernel.loop import Kernel

RUN: str
CHANGE: str
CALLBACK: str
CREATION: str
IMPORT: str

class LongCall:
    def __init__(self, kernel: Kernel | None = None, kind: str = ...) -> None: ...
    def __enter__(self) -> None: ...
    def __exit__(self, kind: object, error: object, traceback: object) -> None: ...

class Handler:
    @property
    def original(self) -> object: ...

def raise_held() -> None: ...
