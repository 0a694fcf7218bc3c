"""Compare the bounds of drawn terms with their values, in many boxes at once. numpy evaluates the terms.

A replay shows a wrong upper bound only if the best node is skipped, and an upper bound hides most wrong bounds inside its formula.
Arrays have the axes B for the boxes, and S for the nodes of each.
"""

import random
import warnings
from itertools import product
from math import inf, nan

import numpy as np

from kubesim.scheduler.framework.formulas.recorder import record_score
from kubesim.scheduler.framework.formulas.terms import Graph
from kubesim.scheduler.framework.formulas.upper_bounds import INEXACT_RISING, RULES, SLOPES, bounds_of
from tests.property.scores.expressions import FIELDS, RESOURCES, draw_source, function_of
from tests.property.seeded import Counterexample

BOX_COUNT = 300
BOX_SIZE = 3
CONSTANTS = (0, -0.0, 1, 2, 3, 4, -1, -2, -3, 0.5, -0.5, 1.5, 2.5, 1e-300, 1e300, inf, -inf, nan)
# Some operations have no rule. Those with a rule of their own have more cases, and so are drawn more often.
OPERATIONS = (*SLOPES, *INEXACT_RISING, *RULES, *RULES, *RULES, "fmod", "hypot", "tan", "cosh", "fmin", "arccos")


class Boxes:
    """Drawn nodes, and a Pod for each box. As the arguments of a recording, it shows the first box."""

    def __init__(self, rng):
        self.fields = {}
        self.requests = {}
        for resource in dict.fromkeys(RESOURCES):
            unit = rng.choice([0.25, 1, 1000, 2**30])
            sizes_BS = rng.integers(rng.choice([0, 4]), 9, (BOX_COUNT, rng.choice([1, BOX_SIZE]))) + np.zeros(BOX_SIZE)
            used_BS = np.rint(sizes_BS * rng.random(sizes_BS.shape) ** 2)
            self.requests[resource] = unit * rng.integers(rng.choice([0, 1]), 3, (BOX_COUNT, 1)).astype(float)
            for kind, amounts_BS in (("allocatable", sizes_BS), ("used", used_BS), ("free", sizes_BS - used_BS)):
                self.fields[kind, resource] = unit * amounts_BS
        self.fits_BS = np.all([self.fields["free", name] >= request for name, request in self.requests.items()], axis=0)
        self.values = {}  # by term
        for kind in FIELDS:
            setattr(self, kind, lambda resource, kind=kind: self.fields[kind, resource][0].copy())

    def __len__(self):
        return BOX_SIZE

    def request(self, resource):
        return self.requests[resource][0].item()

    def range_of(self, kind, resource):
        amounts = self.requests[resource] if kind == "request" else self.fields[kind, resource]
        return amounts.min().item(), amounts.max().item()

    def input_of(self, term):
        if term.name in ("low", "high"):
            return (np.min if term.name == "low" else np.max)(self.fields[term.detail], axis=1, keepdims=True)
        return {"constant": np.float64, "request": self.requests.get, "field": self.fields.get}[term.name](term.detail)

    def value_of(self, term):
        if term not in self.values:
            arguments = map(self.value_of, term.arguments)
            self.values[term] = 1.0 * function_named(term.name)(*arguments) if term.arguments else self.input_of(term)
        return self.values[term]

    def check_bounds(self, graph, terms):
        """Check what ``Bounds`` promises for each term."""
        for term, bounds in bounds_of(graph, terms, self.range_of).items():
            low, value, high, doubt = map(self.value_of, (bounds.low, term, bounds.high, bounds.doubt))
            is_in_order = (bounds.least <= low) & (low <= value) & (value <= high) & (high <= bounds.most)
            is_wrong_BS = self.fits_BS & (doubt == 0) & ~is_in_order
            if is_wrong_BS.any():
                chain = np.broadcast_arrays(bounds.least, low, value, high, bounds.most, is_wrong_BS)[:-1]
                raise Counterexample("a bound is wrong", term=text_of(term), chain=[each[is_wrong_BS][0].item() for each in chain])


def function_named(name):
    return getattr(np, {"pow": "power", "spread": "positive"}.get(name, name))


def text_of(term):
    return f"{term.name}({', '.join(map(text_of, term.arguments)) or term.detail})"


@np.errstate(all="ignore")
def check_upper_bounds(seed):
    source = draw_source(random.Random(seed))
    boxes = Boxes(np.random.default_rng(seed))
    with warnings.catch_warnings(action="error" if seed % 2 else "ignore"):  # with "error", a value that is not finite gives NaN too
        recording = record_score(function_of(source), boxes, boxes, has_warned=False)
    if recording.score is None:  # as for a function that reads ``gpu_free``, which gets no tree
        return
    boxes.check_bounds(recording.graph, recording.graph.needed_for(recording.score))
    terms = (recording.score, recording.score_and_upper_bound(boxes.range_of)[1])
    scores_BS, upper_bounds_BS, _ = np.broadcast_arrays(*map(boxes.value_of, terms), boxes.fits_BS)
    is_wrong_BS = boxes.fits_BS & (upper_bounds_BS < np.where(np.isnan(scores_BS), np.inf, scores_BS))
    if is_wrong_BS.any():
        raise Counterexample("a bound is too low", source=source, score=scores_BS[is_wrong_BS][0], bound=upper_bounds_BS[is_wrong_BS][0])


def draw_terms(rng, graph):
    """Return terms that give each operation arguments of every sign. A function's source reaches the rare operations too seldom."""
    resources = rng.sample(sorted(set(RESOURCES)), 2)
    inputs = [graph("field", detail=each) for each in product(FIELDS, resources)] + [graph("request", detail=each) for each in resources]
    constants = list(map(graph.constant, CONSTANTS))
    # These have the shape of what is left beside the Pod, with any input in each place.
    differences = [graph("subtract", *pair) for pair in product(inputs, inputs) if pair[1].name == "request" or rng.random() < 0.2]
    shares = [graph("divide", graph("field", detail=("used", each)), graph("field", detail=("allocatable", each))) for each in resources]
    # These have ranges with small whole ends, and ranges and values that are infinite.
    whole = [graph("add", graph("minimum", each, graph.constant(2)), graph.constant(rng.choice([-3, -1, 1, 2]))) for each in inputs]
    huge = [graph("multiply", graph("add", each, graph.one), graph.constant(rng.choice([1e308, -1e308]))) for each in inputs]
    groups = [inputs, differences, shares, whole, whole, huge, [graph("negative", each) for each in inputs], constants]

    # A power has rules for some exponents, and a sum or a difference for infinite arguments.
    results = [graph("power", rng.choice(whole + differences), exponent) for exponent in rng.sample(constants + whole, 8)]
    results += [graph(name, *rng.sample(huge, 2)) for name in ("add", "subtract", "divide")]
    for name in rng.sample(OPERATIONS, len(OPERATIONS)):
        count = 3 if name == "where" else function_named(name).nin
        arguments = [rng.choice(rng.choice([*groups, results, results])) for _ in range(count)]
        if rng.random() < 0.15:  # as in a square, or in a test for NaN
            arguments[-1] = arguments[0]
        results.append(graph(name, *arguments))
    return graph.needed_for(*differences, *results)


@np.errstate(all="ignore")
def check_terms(seed):
    graph = Graph()
    Boxes(np.random.default_rng(seed)).check_bounds(graph, draw_terms(random.Random(seed), graph))
