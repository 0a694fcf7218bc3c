from collections.abc import Iterable

from kubesim.types import Object

class ListRecycler:
    def copies(self, originals: Iterable[Object], resource: str, namespace: str, selector: str) -> list[Object]: ...
