"""The reference of ``kubesim/_core/scheduler/pod_views.pyx``, in plain Python."""

from collections.abc import Callable
from typing import Any, NoReturn

KEYS_MAX = 64  # a value of which more keys are read counts as a whole


class Reads(dict[Any, "Reads"]):
    """The keys of one value that were ever looked up, each with the reads of its own value."""

    is_whole = False

    def __missing__(self, key: Any) -> "Reads":
        self.is_whole |= len(self) >= KEYS_MAX
        return Reads() if self.is_whole else self.setdefault(key, Reads())

    def part_of(self, value: Any) -> Any:
        """Return what was read of a value, as JSON. A value that counts as a whole is in a list, and a missing one is None."""
        if self.is_whole or not value or not isinstance(value, dict | list):
            return [value]
        parts = {}
        for key, reads in self.items():
            is_present = key in value if isinstance(value, dict) else isinstance(key, int) and -len(value) <= key < len(value)
            parts[str(key)] = reads.part_of(value[key]) if is_present else None
        return parts

    def view(self, value: Any) -> Any:
        """Return a view of a value, or the value itself if it counts as a whole."""
        if self.is_whole or not value or not isinstance(value, dict | list):
            return value
        view = _DictView({**value, _UNREADABLE: None}) if isinstance(value, dict) else _ListView([*value, _UNREADABLE])
        view.value, view.reads, view.children = value, self, {}
        return view


class _Unreadable:
    def __repr__(self) -> NoReturn:
        raise TypeError("a view of a Pod was read without its methods")


_UNREADABLE = _Unreadable()


class View:
    """A dict or list that is not empty. ``children`` has the results of its lookups."""

    value: Any
    reads: Reads
    children: dict[Any, Any]

    def __bool__(self) -> bool:
        return True

    def __getitem__(self, key: Any) -> Any:
        if not isinstance(key, str | int):
            return self.whole()[key]
        if key not in self.children:
            self.children[key] = self.reads[key].view(self.value[key])
        return self.children[key]

    def whole(self) -> Any:
        """Return the value, all of which now counts as read."""
        self.reads.is_whole = True
        return self.value

    def __reduce_ex__(self, protocol: Any) -> Any:
        return type(self.value), (self.whole(),)


class _DictView(View, dict[Any, Any]):
    def __contains__(self, key: Any) -> bool:
        self.reads[key]  # records the lookup
        return key in self.value

    def get(self, key: Any, default: Any = None) -> Any:
        return self[key] if self.__contains__(key) else default

    setdefault = get


class _ListView(View, list[Any]):
    def __radd__(self, other: Any) -> Any:
        return other + self.whole()


def _on_whole(name: str) -> Callable[..., Any]:
    def method(view: View, *arguments: Any) -> Any:
        return getattr(view.whole(), name)(*(each.whole() if isinstance(each, View) else each for each in arguments))

    return method


_SHARED = "__iter__ __reversed__ __len__ __repr__ __eq__ __ne__ copy"
for _view, _names in (
    (_DictView, f"{_SHARED} keys values items __or__ __ror__"),
    (_ListView, f"{_SHARED} __contains__ index count __add__ __mul__ __rmul__ __lt__ __le__ __gt__ __ge__"),
):
    for _name in _names.split():
        setattr(_view, _name, _on_whole(_name))
