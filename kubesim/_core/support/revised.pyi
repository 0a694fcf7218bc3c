"""See revised.pyx."""


from kubesim.types import Object

def others(after: Object, before: Object, names: tuple[str, ...]) -> list[str]: ...
def keep_all_but_status(new: Object, old: Object) -> Object: ...
