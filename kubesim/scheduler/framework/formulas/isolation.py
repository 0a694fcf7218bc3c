"""Call a *copy* of a user's function that can reach nothing of the user's. If that call ends without a refusal, the function is pure.

The copy has the same code, but its own globals, cells and defaults. What it reads from those goes through ``copy_of``:

- Numbers, strings, and the pure functions of numpy, ``math`` and the builtins stay as they are.
- Small tuples, lists, dicts and arrays are copied. A change to a copy, a cell or a global is a refusal.
- Anything else becomes a ``Proxy``, which follows plain attributes, calls of Python code, and ``in`` on a set. Any other use is a refusal.

Each read adds a guard, as in a JIT compiler (_core/formula/guards.pyx). While all hold, the function would do what its copy has done.
"""

import builtins
import sys
from collections import namedtuple
from collections.abc import Callable, Mapping, Sequence
from functools import Placeholder, partial, reduce
from opcode import opmap
from types import (
    BuiltinFunctionType,
    CellType,
    CodeType,
    FrameType,
    FunctionType,
    MemberDescriptorType,
    MethodType,
    ModuleType,
    SimpleNamespace,
)
from typing import Any

import numpy as np

from kubesim._core.formula import guards as kinds
from kubesim._core.formula.guards import ABSENT, Guards
from kubesim.scheduler.framework.formulas.recording import Recording
from kubesim.scheduler.framework.formulas.stand_ins import STAND_INS, as_float

ITEMS_MAX = 256  # a larger container would take longer to check than to use
NUMBERS = (bool, int, float, np.bool_, np.float64, np.float32, np.int64, np.int32)
# Types are looked up by their ids, since a user's metaclass may define ``==``.
IMMUTABLE = frozenset(map(id, (*NUMBERS, type(None), type(...), type(Placeholder), str, np.str_, bytes, range)))
PURE_TYPES = frozenset(
    map(id, (*NUMBERS, list, tuple, dict, range, zip, enumerate, map, filter, reversed, np.ndarray, np.errstate, np.finfo))
)
PURE_BUILTINS = ("abs", "all", "any", "divmod", "isinstance", "len", "max", "min", "pow", "round", "sorted", "sum")
PURE_CONSTRUCTORS = ("arange", "array", "asarray", "empty", "full", "isscalar", "ones", "zeros")  # of numpy, without a dispatcher
DISPATCHER = type(np.concatenate)  # the type of nearly all of numpy's functions that take arrays
IMPURE_PREFIXES = ("save", "array2string", "array_repr", "array_str", "may_share", "shares")
# With these, code could write a file or leave its isolation, by way of an object that it has made itself.
BARRED_PREFIXES = ("__", "tofile", "dump", "ctypes", "gi_", "cr_", "ag_")
PLAIN_LOOKUPS = frozenset(id(kind.__getattribute__) for kind in (object, type, tuple, SimpleNamespace))
SLOTS = frozenset(map(id, (MemberDescriptorType, type(namedtuple("Pair", "first").first))))  # type: ignore[attr-defined]


class Proxy:
    """Stands for an object of the user's. Its slot has the ``Isolation``, that object, and the name by which it was first read."""

    __slots__ = ("parts",)

    def __getattribute__(self, name: str) -> Any:
        isolation, value, label = parts_of(self)
        return isolation.attribute(value, name, f"{label}.{name}")

    def __call__(self, /, *arguments: Any, **options: Any) -> Any:
        isolation, value, label = parts_of(self)
        return isolation.callable_of(value, label)(*arguments, **options)

    def __contains__(self, item: Any) -> bool:
        isolation, value, label = parts_of(self)
        return bool(isolation.contains(value, item, label))

    def _refuse(self, *_: Any) -> Any:
        isolation, _, label = parts_of(self)
        isolation.refuse(f"this use of {label}")

    # Any protocol that is missing here raises TypeError, which ends the call too.
    __setattr__ = __delattr__ = __bool__ = __eq__ = __hash__ = __repr__ = __len__ = __getitem__ = _refuse
    __and__ = __rand__ = __or__ = __ror__ = __xor__ = __rxor__ = __sub__ = __rsub__ = __lt__ = __le__ = __gt__ = __ge__ = _refuse
    __add__ = __radd__ = __mul__ = __rmul__ = __truediv__ = __rtruediv__ = __floordiv__ = __rfloordiv__ = _refuse


parts_of = vars(Proxy)["parts"].__get__
_set_parts = vars(Proxy)["parts"].__set__
Sequence.register(Proxy)  # so that ``match`` asks for its length


class Scope(dict[str, Any]):
    """The globals of a copy. It keeps nothing, so any further item is one that the function has stored."""

    def __init__(self, isolation: "Isolation", function: FunctionType) -> None:
        # With a registry that is no dict, a warning raises TypeError, and is not shown once more.
        super().__init__(__builtins__={"__import__": isolation.import_module}, __warningregistry__=())
        self._isolation = isolation
        self._namespaces = (function.__globals__, _builtins_of(function))

    def __missing__(self, name: str) -> Any:
        for namespace in self._namespaces:
            value = self._isolation.assume(kinds.ITEM, namespace, name)
            conversion = self._isolation.conversions.get(id(value))
            if conversion and _loads_for_call(sys._getframe(1)):  # ``isinstance`` and ``dtype=`` need the type itself
                return conversion
            if value is not ABSENT:
                return self._isolation.copy_of(value, name)
        raise NameError(name)


class Isolation:
    """One call of a copy. Its refusals and its guards go to a recording."""

    def __init__(self, recording: Recording) -> None:
        self.recording = recording
        self.conversions: dict[int, Callable[..., Any]] = {id(float): as_float}  # the stand-in for a call of each type
        self.refuse = recording.stop
        self.assume = recording.guards.assume
        self._copies: dict[int, tuple[Any, Any]] = {}  # the original and its copy, by the id of the original
        self._scopes: dict[int, Scope] = {}
        self._unchanged = Guards()  # about the copies; one that fails after the call shows that the function has changed something

    def call(self, function: Any, arguments: Sequence[Any]) -> Any:
        """Return what the copy of a function returns. Raises NotRecorded, or an error of the function."""
        try:
            answer = self.copy_of(function, "the function")(*arguments)
        except ValueError as error:
            if "read-only" in str(error):  # this only words the refusal
                self.refuse("it changes an array")
            raise
        if not self._unchanged.hold():
            self.refuse("it keeps state")
        return answer

    def copy_of(self, value: Any, label: str) -> Any:
        """Return what the copy of the function gets in place of an object."""
        if id(type(value)) in IMMUTABLE:
            return value
        if id(value) not in self._copies:
            self._copies[id(value)] = (value, self._new_copy(value, label))
        return self._copies[id(value)][1]

    def _new_copy(self, value: Any, label: str) -> Any:
        kind = type(value)
        if _is_pure(value):
            has_stand_in = kind in (FunctionType, BuiltinFunctionType) and value.__name__ in STAND_INS
            return partial(STAND_INS[value.__name__], value) if has_stand_in else value
        if kind is np.ndarray and value.dtype.kind in "biuf" and value.size <= ITEMS_MAX:
            copy = value.copy("K")
            copy.setflags(write=False)  # even a write that is undone could show in a view of the original, or fail there
            return self._watched(kinds.BYTES, value, copy)
        if (kind is tuple or kind is list) and len(value) <= ITEMS_MAX:
            items = [self.copy_of(each, label) for each in value]
            return tuple(items) if kind is tuple else self._watched(kinds.ITEMS, value, items)
        if kind is dict and len(value) <= ITEMS_MAX and all(id(type(key)) in IMMUTABLE for key in value):
            return self._watched(kinds.ITEMS, value, {key: self.copy_of(each, label) for key, each in value.items()})
        if kind is CellType:
            content = self.assume(kinds.CELL, value)
            return self._watched(kinds.CELL, value, CellType() if content is ABSENT else CellType(self.copy_of(content, label)))
        if issubclass(kind, Mapping):  # ``match`` would not ask its proxy
            self.refuse(f"{label}, a {kind.__name__}" if kind is not dict else f"{label}, a dict with many or unusual keys")
        return self.new_proxy(value, label)

    def new_proxy(self, value: Any, label: str, kind: type[Proxy] = Proxy) -> Proxy:
        """Return a proxy that asks this isolation."""
        proxy = kind()
        _set_parts(proxy, (self, value, label))
        return proxy

    def _watched(self, kind: int, original: Any, copy: Any) -> Any:
        self.assume(kind, original)
        self._unchanged.assume(kind, copy)
        return copy

    def import_module(self, name: str, _globals: Any = None, _locals: Any = None, members: Any = (), level: int = 0) -> Any:
        """Serve ``import``. numpy's compiled code imports through the running frame too."""
        if level or name.partition(".")[0] not in ("numpy", "math"):
            self.refuse(f"import {name}")
        module = builtins.__import__(name, fromlist=members)
        self.assume(kinds.ITEM, sys.modules, name)
        return self.copy_of(module, name)

    def contains(self, container: Any, item: Any, label: str) -> Any:
        """Serve ``in``. A set gets no copy, since that could have its items in another order."""
        kind = type(container)
        is_small_set = (kind is set or kind is frozenset) and len(container) <= ITEMS_MAX
        if not is_small_set or not all(id(type(each)) in IMMUTABLE for each in (item, *container)):
            self.refuse(f"this use of {label}")
        if kind is frozenset:
            return item in container
        return self.assume(kinds.RESULT, partial(container.__contains__, item))

    def attribute(self, owner: Any, name: str, label: str) -> Any:
        """Return the copy of an attribute, without running any code of the user's."""
        if name.startswith("__"):
            self.refuse(f"this use of {label.rpartition('.')[0]}")
        if type(owner) is ModuleType:
            found = self.assume(kinds.ITEM, vars(owner), name)
        elif id(self.assume(kinds.IN_TYPE, owner, "__getattribute__")) not in PLAIN_LOOKUPS:
            found = ABSENT
        elif issubclass(type(owner), type):
            is_hidden = self.assume(kinds.IN_TYPE, owner, name) is not ABSENT
            found = ABSENT if is_hidden else _bound(self.assume(kinds.IN_CLASS, owner, name), None, owner)
        elif type(member := self.assume(kinds.IN_TYPE, owner, name)) is property:
            return self.copy_of(member.fget, label)(self.copy_of(owner, label))
        else:
            found = self._of_instance(owner, name, member)
        if found is ABSENT:
            self.refuse(label)
        return self.copy_of(found, label)

    def _of_instance(self, owner: Any, name: str, member: Any) -> Any:
        """Return an attribute that is no property, or ABSENT. ``member`` is what the class has under that name."""
        if id(type(member)) in SLOTS:
            return self.assume(kinds.ATTRIBUTE, owner, name)
        if _has_method(member, "__set__") or _has_method(member, "__delete__"):
            return ABSENT
        own = self.assume(kinds.OWN_ITEM, owner, name) if type(owner).__dictoffset__ else ABSENT
        if own is not ABSENT:
            return own
        return _bound(member, owner, self.assume(kinds.RESULT, partial(type, owner)) if type(member) is classmethod else type(owner))

    def callable_of(self, value: Any, label: str) -> Callable[..., Any]:
        """Return the copy of something that is called."""
        kind = type(value)
        if kind is FunctionType:
            return self._function(value, label)
        if kind is MethodType:
            return partial(self.copy_of(value.__func__, label), self.copy_of(value.__self__, "self"))
        if kind is partial:
            function, arguments, options = (self.copy_of(each, label) for each in (value.func, value.args, value.keywords))
            return partial(function, *arguments, **options)
        method = self.assume(kinds.IN_TYPE, value, "__call__")
        if type(method) is not FunctionType or issubclass(kind, type):
            self.refuse(f"a call of {label}")
        return partial(self.copy_of(method, label), self.copy_of(value, label))

    def _function(self, function: FunctionType, label: str) -> FunctionType:
        code = self.assume(kinds.CODE, function)
        if cause := _barred_in(code):
            self.refuse(f"{cause} in {code.co_name}")
        if type(function.__globals__) is not dict or type(_builtins_of(function)) is not dict:
            self.refuse(f"the globals of {label}")
        scope = self._scopes.get(id(function.__globals__))
        if scope is None:
            scope = self._scopes[id(function.__globals__)] = Scope(self, function)
            self._unchanged.assume(kinds.ITEMS, scope)
        copy = FunctionType(code, scope, closure=tuple(map(self.copy_of, function.__closure__ or (), code.co_freevars)))
        for name in ("__defaults__", "__kwdefaults__"):
            if getattr(function, name):  # a call that has needed no default needs no later one
                setattr(copy, name, self.copy_of(self.assume(kinds.ATTRIBUTE, function, name), "a default argument"))
        return copy


def _bound(member: Any, instance: Any, kind: type) -> Any:
    """Return what a member of a class gives when it is read, or ABSENT if that would run other code."""
    is_wrapped = type(member) is staticmethod or type(member) is classmethod
    if type(member.__func__ if is_wrapped else member) is FunctionType:
        return member.__get__(instance, kind)
    return ABSENT if _has_method(member, "__get__") else member


def _has_method(value: Any, name: str) -> bool:
    """Return whether an object's class has a special method. ``hasattr`` would ask the metaclass too."""
    return any(name in vars(kind) for kind in type(value).__mro__)


def _loads_for_call(frame: FrameType) -> bool:
    """Return whether a frame reads a global in order to call it. The lowest bit of the instruction's argument says so."""
    operation, argument = frame.f_code.co_code[frame.f_lasti : frame.f_lasti + 2]
    return operation == opmap["LOAD_GLOBAL"] and bool(argument & 1)


def _is_pure(value: Any) -> bool:
    """Return whether an object is a known function or type whose calls have no effects. A patched numpy does not pass."""
    kind = type(value)
    if kind is np.ufunc:
        return vars(np).get(value.__name__) is value
    if kind is DISPATCHER:
        return value.__module__.startswith("numpy") and not value.__name__.startswith(IMPURE_PREFIXES)
    if kind is BuiltinFunctionType:
        names = {"builtins": PURE_BUILTINS, "numpy": PURE_CONSTRUCTORS}.get(value.__module__, ())
        is_arithmetic = value.__module__ in ("math", "_operator") and value.__name__ != "sumprod"  # that one rounds real floats otherwise
        return value is reduce or is_arithmetic or value.__name__ in names
    if kind is FunctionType:  # ``functools.wraps`` copies ``__module__``, but not the globals
        return str(value.__globals__.get("__name__")).startswith("numpy.") and value.__code__.co_name in PURE_CONSTRUCTORS
    return id(value) in PURE_TYPES


def _barred_in(code: CodeType) -> str:
    """Return what keeps some code from being isolated, or "". A ``try`` could catch an error that only the copy has."""
    operations = code.co_code[::2]
    # Each handler of exceptions begins with the first of these instructions. Only that of a ``with`` also has the second.
    if operations.count(opmap["PUSH_EXC_INFO"]) > operations.count(opmap["WITH_EXCEPT_START"]):
        return "try"
    names = [name for name in code.co_names if name.startswith(BARRED_PREFIXES)]
    inner_causes = [_barred_in(each) for each in code.co_consts if type(each) is CodeType]
    return next(filter(None, names + inner_causes), "")


def _builtins_of(function: Any) -> Any:
    """Return where a function looks up built-in names. mypy does not always know this attribute of ``FunctionType``."""
    return function.__builtins__
