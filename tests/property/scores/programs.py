"""Draw a user's whole program around a score or a rank: where it keeps its weights, how it changes them, and what else it does."""

import functools
import itertools
import random
import sys
import types
import warnings
from collections import namedtuple

import numpy as np

from tests.property.scores.expressions import draw_source

# name: (the setup, an expression that is 1 at first, a statement that reverses it). Each is used at most once in a program.
WEIGHTS = {
    "a global": ("g = 1", "g", "globals()['g'] = -g"),
    "a hidden builtin": ("", "abs(-1.0)", "globals().pop('abs', None) or globals().update(abs=np.positive)"),
    "a cell": ("cell = (lambda w: lambda: w)(1.0)", "cell()", "cell.__closure__[0].cell_contents *= -1"),
    "a list": ("items = ([1, -1],)", "items[0][0]", "items[0].reverse()"),
    "a dict": ("table = {'w': 1}", "table.get('w', -1)", "table.pop('w', None) or table.update(w=1)"),
    "a set": ("names = {'w'}", "(1 if 'w' in names else -1)", "names.symmetric_difference_update('w')"),
    "a frozenset": ("frozen = frozenset('w')", "(1 if 'w' in frozen else -1)", "globals()['frozen'] = frozen ^ {'w'}"),
    "an array": ("array = np.ones(3)", "array[1]", "np.negative(array, out=array)"),
    "an attribute": ("own = types.SimpleNamespace(w=1)", "own.w", "own.w *= -1"),
    "a new __dict__": ("class A: w = 1\na = A()", "a.w", "a.__dict__ = {'w': -a.w}"),
    "a class": ("class B: w = 1\nclass C(B): pass", "C.w", "B.w *= -1"),
    "an inherited member": ("class D: w = 1\nd = D()", "d.w", "D.w *= -1"),
    "a slot": ("class E: __slots__ = ('w',)\ne = E()\ne.w = 1", "e.w", "e.w *= -1"),
    "a property": ("class F: w = property(lambda self: self.v)\nf = F()\nf.v = 1", "f.w", "f.v *= -1"),
    "a new property": ("class G: pass\nh = G()\nh.w = 1", "h.w", "G.w = property(lambda self, w=-h.w: w)"),
    "a new look-up": ("class H: w = 1\ni = H()", "i.w", "H.__getattribute__ = lambda self, name, w=-i.w: w"),
    "another class": ("class J: w = 1; get = classmethod(lambda c: c.w)\nj = J()", "j.get()", "j.__class__ = type('K', (J,), {'w': -j.w})"),
    "a __call__": ("class L: __call__ = lambda self: 1\nm = L()", "m()", "L.__call__ = lambda self, w=-m(): w"),
    "a named tuple": ("pair = namedtuple('Pair', 'w v')(1, -1)", "pair.w", "globals()['pair'] = pair._make(pair[::-1])"),
    "a module": ("module = types.ModuleType('m')\nmodule.w = 1", "module.w", "module.w *= -1"),
    "a default": ("default = lambda w=1: w", "default()", "default.__defaults__ = (-default(),)"),
    "a keyword's default": ("keyword = lambda *, w=1: w", "keyword()", "keyword.__kwdefaults__['w'] *= -1"),
    "a partial": ("part = functools.partial(lambda w: w, w=1)", "part()", "part.keywords['w'] *= -1"),
    "code": ("code = lambda: 1", "code()", "code.__code__ = eval(f'lambda: {-code()}').__code__"),
    # In these two, a value that is not used begins to raise an error.
    "np.errstate": ("", "(np.log(0 * answer), 1)[1]", "np.seterr(divide='raise')"),
    "a filter": ("", "(np.sqrt(-1 - answer * answer), 1)[1]", "warnings.simplefilter('error', RuntimeWarning)"),
}
# Each changes what ``seen`` returns, or prints.
EFFECTS = (
    "global count; count += 1", "log.append(len(log))", "log.append(BIG)", "last['big'] = BIG", "last['amount'] = AMOUNT", "state.n += 1",
    "np.add(cells, 1, out=cells)", "cells[0] = AMOUNT", "answer = answer * next(turns)", "rng.random()", "print(AMOUNT)", "cached()",
    "answer = answer * (1 if type(AMOUNT) is float else -1)", "log.append(1); log.pop()", "last.setdefault('once', [])",
)  # fmt: skip
STATE = """
count, log, last, cells, state, is_on = 0, [], {}, np.zeros(2), types.SimpleNamespace(n=0), False
turns, rng, cached = itertools.cycle((1, 1, -1)), random.Random(0), functools.cache(int)
seen = lambda: repr((count, log, last, cells, state, next(turns), rng.random(), cached.cache_info()))
"""
FRAME = """
{setups}
{inner}
def rule({parameters}):
    answer = score({parameters})
    if {condition}:
        {effect}
    return {leading}answer * {weights}
"""
MODULES = {module.__name__: module for module in (functools, itertools, random, sys, types, warnings)}


class Unrecorded(functools.partial):
    """The same function, which gets one plain call each time. No copy follows a class that is called by compiled code."""


class Program:
    """The source of a function ``rule``, and the statements by which its caller changes what it reads."""

    def __init__(self, rng, is_rank):
        setups, reads, self.changes = map(list, zip(*rng.sample(list(WEIGHTS.values()), rng.randint(1, 3))))
        self.is_pure = rng.random() < 0.6
        condition = "False" if self.is_pure else rng.choice(["True", "BIG", "BIG", "is_on"])
        if condition == "is_on":
            self.changes.append("globals()['is_on'] = not is_on")
        self.source = STATE + FRAME.format(
            setups="\n".join(setups),
            inner=draw_source(rng, may_compare=True, is_rank=is_rank),
            parameters="jobs, now" if is_rank else "pod, nodes",
            condition=condition,
            effect=rng.choice(EFFECTS),
            leading=rng.choice(["", "", "", "-jobs.priority, ", "jobs.duration < 20, ", "jobs.arrival / 7, "]) if is_rank else "",
            weights=" * ".join(reads),
        )
        amount, limit = ("now", 40) if is_rank else ("pod.request('cpu')", 3300)
        self.source = self.source.replace("BIG", f"(AMOUNT > {limit})").replace("AMOUNT", amount)

    def run(self, names=()):
        """Return the program's globals in their first state."""
        scope = MODULES | {"np": np, "namedtuple": namedtuple} | dict(names)
        exec(self.source, scope)
        return scope
