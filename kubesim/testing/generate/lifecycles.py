"""A hypothesis strategy for the life of some related objects: their creation, and then edits, losses and faults.

A controller's rare branches need several options and events together. Hypothesis prefers simple values and repeats parts of earlier
examples, so it would need thousands of examples to get there. Here it draws a seed, from which all choices are uniform, and shrinks a
failure by dropping steps.
"""

from functools import partial

from hypothesis import strategies as st

from kubesim.kernel import Kernel
from kubesim.testing import builders
from kubesim.testing.generate.choices import OneOf, resolve
from kubesim.testing.generate.steps import NAMESPACE, Step
from kubesim.testing.generate.themes import THEMES

SEED_BYTES = 8


def lifecycles(theme: str | None = None, steps_max: int = 30) -> st.SearchStrategy[list[Step]]:
    """Steps for ``play`` that create objects with most of their options in the namespace ``team``, and then edit and disturb them.

    Pods may never become ready, and nodes may stay tainted.

    Args:
        theme: What the steps are about: a kind of workload, ``Service``, ``PodDisruptionBudget``, ``HorizontalPodAutoscaler``,
            ``Node``, ``PersistentVolumeClaim`` or ``Namespace``. By default, any of these.
        steps_max: How many steps follow the creation.
    """
    if theme is None:
        return st.one_of([lifecycles(each, steps_max) for each in THEMES])
    if theme not in THEMES:
        raise ValueError(f"theme is {theme!r}; expected one of {', '.join(THEMES)}")
    size = SEED_BYTES + steps_max
    return st.binary(min_size=size, max_size=size).map(partial(_from_bytes, theme))


def _from_bytes(theme: str, data: bytes) -> list[Step]:
    """The seed is followed by a byte for each step. A zero drops the step, and changes no other."""
    flags = data[SEED_BYTES:]
    steps = lifecycle(theme, int.from_bytes(data[:SEED_BYTES]) >> 1, len(flags))
    first = len(steps) - len(flags)
    return steps[:first] + [step for step, flag in zip(steps[first:], flags, strict=True) if flag]


def lifecycle(theme: str, seed: int, step_count: int = 30) -> list[Step]:
    """Return the steps that a seed stands for."""
    objects, changes, pauses = THEMES[theme]
    draw = partial(resolve, Kernel(seed).rng(theme))
    first, *others = draw(objects)
    steps = [Step("0s", "add", (builders.namespace(NAMESPACE),)), Step("5s", "add", (first,))]
    steps += [Step("0s", "add", (each,)) for each in others]
    for _ in range(step_count):
        operation, *arguments = draw(changes)
        # A deletion of the main object is followed by its return, or the remaining steps would have nothing to act on.
        if steps[-1].operation == "remove" and steps[-1].arguments[0] == first["kind"]:
            operation, arguments = "add", [draw(OneOf(first, objects[0]))]
        steps.append(Step(draw(pauses), operation, tuple(arguments)))
    return steps
