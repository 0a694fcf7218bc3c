"""Declare a rule of a state machine once, for hypothesis and for histories from a seed.

Each argument of a rule is one of a few values. The first of them is the simplest, to which hypothesis shrinks it.
"""

from inspect import getmembers, isfunction
from random import Random

from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule

from tests.property.etcd.steps import swarm
from tests.property.etcd.store_inputs import Call
from tests.property.scheduler.machine_inputs import APPS, CPUS, FEATURES, PRIORITIES, Template
from tests.property.seeded import check_steps

TEMPLATE_COUNT = 4  # few, so that Pods often share what is cached for them
TEMPLATE_NUMBERS = range(TEMPLATE_COUNT)
CHOICES = range(12)  # for ``pick``
BOOLEANS = (False, True)


def pick(items, choice):
    """Return a list of one item, or of none. A rule that finds nothing to act on does nothing, so that any step can be dropped."""
    items = list(items)
    return [items[choice % len(items)]] if items else []


def step(weight, **choices):
    """Make a method a rule. ``weight`` says how often a history from a seed calls it."""

    def decorate(method):
        method.weight = weight
        method.choices = choices
        return rule(**_strategies(choices))(method)

    return decorate


def subtle(method):
    """Mark a rule whose change few caches follow. A history compares right before and after it, since most other steps would hide it."""
    method.is_subtle = True
    return method


def first_step(**choices):
    """Make the method ``begin`` the first rule. It also gets ``templates``."""
    features = st.lists(st.sampled_from(FEATURES), max_size=2).map(tuple)
    template = st.builds(Template, st.sampled_from(CPUS), st.sampled_from(PRIORITIES), st.sampled_from(APPS), features)

    def decorate(method):
        method.choices = choices
        return initialize(templates=st.tuples(*[template] * TEMPLATE_COUNT), **_strategies(choices))(method)

    return decorate


def _strategies(choices):
    return {name: st.sampled_from(values) for name, values in choices.items()}


def check_history(machine_class, seed, step_count):
    """Run a history from a seed. If it fails, raise Counterexample with only the steps that the failure needs."""
    rng = Random(seed)

    def draw(name, **more):
        return Call(name, more | {key: rng.choice(values) for key, values in getattr(machine_class, name).choices.items()})

    def is_subtle(call):
        return hasattr(getattr(machine_class, call.rule), "is_subtle")

    def run(calls):
        machine = machine_class()
        try:
            for number, call in enumerate((first, *calls)):
                getattr(machine, call.rule)(**call.arguments)
                machine.holds_the_same_state()
                if number % period == 0 or number == len(calls) or any(map(is_subtle, (call, calls[number]))):
                    machine.decides_as_new_engine()
            machine.check_caches()
        finally:
            machine.teardown()

    # A comparison takes longer than a step, and brings the caches up to date. Between two of them, changes pile up.
    period = rng.choice((3, 6, 9))
    first = draw("begin", templates=_templates(rng))
    weights = {name: method.weight for name, method in getmembers(machine_class, isfunction) if hasattr(method, "weight")}
    try:
        check_steps(run, [draw(name) for name in swarm(rng, weights, step_count)])
    except AssertionError as error:
        error.add_note(f"before these steps: {first}")
        raise


def _templates(rng):
    """They share a few features, so that these meet often."""
    shared = rng.sample(FEATURES, 3) + ["other profile"] * rng.randrange(2)
    feature_sets = [tuple(rng.sample(shared, rng.choice([0, 1, 1, 2]))) for _ in TEMPLATE_NUMBERS]
    return tuple(Template(rng.choice(CPUS), rng.choice(PRIORITIES), rng.choice(APPS), features) for features in feature_sets)
