"""Serialize the function and arguments of a parameter sweep for its workers, and compute fingerprints of them.

A worker may run on another machine, so a ``Packer`` includes the code of the user's own modules. ``fingerprint`` lets a later process
recognise the same sweep and resume it.

A fingerprint is computed recursively: a value is taken apart into components, such as a function's bytecode, defaults and the globals that
it uses, and the hashes of those are hashed together. A function or class of a library counts only by its name.
"""

import hashlib
import io
import os
import pickle
import sys
import zlib
from annotationlib import Format, ForwardRef, get_annotations
from collections.abc import Iterable, Iterator, Mapping
from functools import cache, lru_cache
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any

import cloudpickle  # type: ignore[import-untyped]
import numpy as np

from kubesim._base.long_call import long_call
from kubesim.studies.sweep.libraries import is_library_file
from kubesim.studies.sweep.parts import Part, Share, own_copy

# A compressed pickle, the arrays that it leaves out, and (token, ``Packed``) for its constants. Dask finds futures only in plain tuples.
Packed = tuple[Part, tuple[Part, ...], tuple[tuple[str, Any], ...]]
PART_BYTES_MIN = 65_536  # anything smaller goes with each task; shrinks to 1
_PICKLE_PROTOCOL = 4  # the protocol in which fingerprints take objects apart
# The attributes that Python adds to a class, which a fingerprint ignores.
_CLASS_BOOKKEEPING = (
    "__module__", "__doc__", "__dict__", "__weakref__", "__slotnames__", "__firstlineno__", "_abc_impl",
    "__annotate_func__", "__annotations_cache__", "__classdictcell__",  # the first and the last hold the class's whole namespace
)  # fmt: skip
known_constants: dict[str, Any] = {}  # by token: those of this process's own study, or else of the last value that it has received


@cache
def _is_user_file(file: str) -> bool:
    return file.endswith(".py") and not is_library_file(Path(file))


def _is_user_module(name: str) -> bool:
    """Whether a module is the user's own code, which a worker may not have, rather than an installed library."""
    if name == "__main__" or name not in sys.modules:
        return True
    return _is_user_file(getattr(sys.modules[name], "__dict__", {}).get("__file__") or "")


class _Pickler(cloudpickle.Pickler):
    def reducer_override(self, obj: Any) -> Any:
        # cloudpickle would send an ``lru_cache`` wrapper only by name. ``type(_is_user_file)`` is the class of such wrappers.
        if isinstance(obj, type(_is_user_file)) and _is_user_module(obj.__module__):
            return _rebuild_lru_cache, (obj.__wrapped__, obj.cache_parameters())
        if type(obj) is np.ndarray and not obj.flags.forc:  # numpy would expand such an array into the pickle
            is_constant_column = obj.strides == (0,) and isinstance(obj.base, bytes)  # of a trace
            if is_constant_column:
                return np.broadcast_to, (obj[:1].copy(), obj.shape)
            return np.ascontiguousarray(obj).__reduce_ex__(self.proto)
        if isinstance(obj, ForwardRef):  # as in a dataclass's fields. It holds all globals of its module
            return ForwardRef, (obj.__forward_arg__,)
        try:
            return super().reducer_override(obj)
        except Exception:
            if type(obj) is not FunctionType or obj.__annotate__ is None:
                raise
            # cloudpickle evaluates annotations, but typed code may have some that only a type checker can evaluate.
            return super().reducer_override(_with_text_annotations(obj))


def _with_text_annotations(function: FunctionType) -> FunctionType:
    """Return a copy of a function whose annotations are strings."""
    copy = FunctionType(function.__code__, function.__globals__, closure=function.__closure__)
    for name in ("__name__", "__qualname__", "__module__", "__doc__", "__dict__", "__defaults__", "__kwdefaults__"):
        setattr(copy, name, getattr(function, name))
    copy.__annotations__ = get_annotations(function, format=Format.STRING)
    return copy


class _TokenPickler(_Pickler):
    """Writes a token in place of each constant of a ``Packer``. It is slower than ``_Pickler``, since it looks up every object."""

    token_by_id: Mapping[int, str]
    written: dict[str, Any]  # the constants that it has met, by token

    def persistent_id(self, obj: Any) -> str | None:
        if token := self.token_by_id.get(id(obj)):
            self.written[token] = obj
        return token


class _Unpickler(pickle.Unpickler):
    constants: dict[str, Any]

    def persistent_load(self, token: str) -> Any:
        return self.constants[token]


def _rebuild_lru_cache(function: Any, parameters: dict[str, Any]) -> Any:
    return lru_cache(**parameters)(function)


class Packer:
    """Pickles values together with the code that they need from the user's own modules.

    Each run gets a fresh copy of a value, except for the ``constants`` in it. No run may change those, so a process unpacks each only once.
    This process uses the originals, until the caller clears ``known_constants``.
    """

    def __init__(self, share: Share | None = None, constants: Iterable[Any] = ()) -> None:
        self._share = share
        self._user_modules = _user_modules()
        self._parts: dict[tuple[int, int], tuple[Part, memoryview]] = {}  # by address and size; the view keeps the address in use
        by_token = {os.urandom(16).hex(): each for each in constants}  # a token must differ from those of all other studies
        known_constants.update(by_token)
        self._token_by_id = {id(each): token for token, each in by_token.items()}
        self._packed_constants: dict[str, Packed] = {}

    def pack(self, value: Any) -> Packed:
        """Return a value as a task takes it. Raises ValueError if that is impossible."""
        try:
            return self._dump(value, self._user_modules)
        except ValueError:  # a module contains something unpicklable, such as a lock, so the worker has to import the modules
            return self._dump(value, [])

    def _dump(self, value: Any, by_value: list[ModuleType]) -> Packed:
        """What the value uses from the modules ``by_value`` is included as code, and not just by name."""
        arrays: dict[tuple[int, int], Part] = {}
        constants: dict[str, Any] = {}

        def stays_in_pickle(buffer: pickle.PickleBuffer) -> bool:
            memory = buffer.raw()
            key = (np.frombuffer(memory, np.uint8).ctypes.data, memory.nbytes)
            if self._share is None or memory.nbytes < PART_BYTES_MIN or key in arrays:  # two views become two arrays, as in any pickle
                return True
            if key not in self._parts:  # so the variants of a study share one trace
                self._parts[key] = self._share(memory), memory
            arrays[key] = self._parts[key][0]
            return False

        file = io.BytesIO()
        may_have_constants = bool(self._token_by_id) and id(value) not in self._token_by_id
        pickler = (_TokenPickler if may_have_constants else _Pickler)(file, buffer_callback=stays_in_pickle)
        pickler.token_by_id = self._token_by_id
        pickler.written = constants
        _dump_with_modules(pickler, value, by_value)
        compressed = zlib.compress(file.getbuffer(), level=zlib.Z_BEST_SPEED)
        pickled = compressed if self._share is None or len(compressed) < PART_BYTES_MIN else self._share(memoryview(compressed))
        for token in constants.keys() - self._packed_constants.keys():
            self._packed_constants[token] = self.pack(constants[token])
        return pickled, tuple(arrays.values()), tuple((token, self._packed_constants[token]) for token in constants)


def _user_modules() -> list[ModuleType]:
    registered = cloudpickle.list_registry_pickle_by_value()
    user_modules = []
    for name, module in list(sys.modules.items()):
        # Skip a second name of a module. Also skip the modules that others have registered, since packing would unregister them.
        if _is_user_module(name) and module.__name__ == name and name not in registered:
            user_modules.append(module)
    return user_modules


def _dump_with_modules(pickler: _Pickler, value: Any, by_value: list[ModuleType]) -> None:
    for module in by_value:
        cloudpickle.register_pickle_by_value(module)
    try:
        pickler.dump(value)
    except (pickle.PicklingError, TypeError) as error:
        raise ValueError(f"the function or its arguments cannot be sent to a worker: {error}; create that inside the function") from error
    finally:
        for module in by_value:
            cloudpickle.unregister_pickle_by_value(module)


@long_call
def unpack(packed: Packed) -> Any:
    """Return a fresh copy of a packed value."""
    pickled, arrays, packed_constants = packed
    constants = {token: known_constants.get(token) for token, _ in packed_constants}
    if missing := {token: unpack(each) for token, each in packed_constants if constants[token] is None}:
        constants |= missing
        known_constants.clear()
        known_constants.update(constants)
    unpickler = _Unpickler(io.BytesIO(zlib.decompress(own_copy(pickled))), buffers=map(own_copy, arrays))
    unpickler.constants = constants
    return unpickler.load()


def fingerprint(value: Any) -> str:
    """Hash a value by content, the user's code included. Unlike its pickle, the hash is the same in every process."""
    return _digest(value, {})


def strings_in(value: Any) -> set[str]:
    """Return the strings and paths that the fingerprint of a value covers, such as a function's constants and its globals."""
    seen: dict[int, tuple[Any, str]] = {}
    _digest(value, seen)
    visited = [each for each, _ in seen.values()]
    # ``seen`` has no strings, but it has the tuples and dicts that hold them.
    parts = [part for each in visited if isinstance(each, list | tuple | Mapping) for part in hashed_components(each)]
    return {os.fspath(each) for each in (*visited, *parts) if isinstance(each, str | Path)}


def _digest(value: Any, seen: dict[int, tuple[Any, str]]) -> str:
    """Return the hash of a value. ``seen`` maps the id of each visited value to (value, hash); the hash is "cycle" while it is computed."""
    if value is None or isinstance(value, str | int | float | bytes):
        return repr(value)
    if id(value) not in seen:
        seen[id(value)] = value, "cycle"  # storing the value keeps it alive, so that its id is not reused
        if isinstance(value, set | frozenset):
            parts = sorted(_digest(part, seen) for part in value)
        else:
            parts = [_digest(part, seen) for part in hashed_components(value)]
        text = ",".join([type(value).__name__, *parts])
        seen[id(value)] = value, hashlib.blake2b(text.encode(), digest_size=16).hexdigest()
    return seen[id(value)][1]


def hashed_components(value: Any) -> Any:
    """Return the components of a value that its fingerprint covers. File names and line numbers are left out."""
    match value:
        case list() | tuple():
            return value
        case _ if value is os.environ:  # a sweep counts only the variables that its function names
            return ()
        case Mapping():
            return [*value, *value.values()]
        case ForwardRef():
            return (value.__forward_arg__,)
        case CodeType():
            return value.co_code, value.co_consts, value.co_names
        case ModuleType():
            attributes = vars(value) if _is_user_module(value.__name__) else {}
            return value.__name__, {name: item for name, item in attributes.items() if not name.startswith("__")}
        case FunctionType() | type() if not _is_user_module(value.__module__):
            # A wrapper takes on the module of what it wraps, which may hold the user's code, as a ``partial`` does.
            return value.__module__, value.__qualname__, vars(value).get("__wrapped__")
        case FunctionType():
            used = [value.__globals__.get(name) for name in _referenced_names(value.__code__)]
            captured = [cell.cell_contents for cell in value.__closure__ or ()]
            return value.__code__, value.__defaults__, value.__kwdefaults__, used, captured
        case type():
            return value.__name__, value.__bases__, [item for item in sorted(vars(value).items()) if item[0] not in _CLASS_BOOKKEEPING]
    return _pickle_components(value)


def _pickle_components(value: Any) -> list[Any]:
    """Return the components that pickling would save for a value, or [] if it cannot be pickled."""
    reducer = cloudpickle.Pickler.dispatch_table.get(type(value))
    try:
        reduced = reducer(value) if reducer else value.__reduce_ex__(_PICKLE_PROTOCOL)
    except pickle.PicklingError, TypeError:
        return []  # a lock, an open file or the like
    # A string means that the value is pickled by its name, as an ``lru_cache`` wrapper is. Its function must count too.
    if isinstance(reduced, str):
        return [reduced, getattr(value, "__wrapped__", None)]
    # In the tuple of ``__reduce__``, the items after the callable, the arguments and the state may be iterators.
    return [list(part) if index > 2 and isinstance(part, Iterator) else part for index, part in enumerate(reduced)]


def _referenced_names(code: CodeType) -> Iterator[str]:
    """Yield the global and attribute names that some code uses, including those in its nested functions."""
    yield from (name for name in code.co_names if not name.startswith("__"))
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _referenced_names(constant)
