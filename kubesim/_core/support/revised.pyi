"""See revised.pyx."""

from collections.abc import Callable

from kubesim.types import Object

def others(after: Object, before: Object, names: tuple[str, ...]) -> list[str]: ...
def keep_all_but_status(new: Object, old: Object) -> Object: ...
def reported(
    old: Object, given: Object, prepare: Callable[[Object, Object], Object], judge: Callable[[Object, Object], object]
) -> Object | None: ...
