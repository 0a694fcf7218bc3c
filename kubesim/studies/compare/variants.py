"""Check the ``variants`` and ``vary`` arguments of ``compare``, and expand them into the name and the options of each variant.

``compare`` runs a workload, such as a trace of jobs, once for each *variant*, which is a named set of options. ``vary`` repeats all
variants for each value of an option. For example, the variants "fifo" and "sjf" with ``vary={"load": [1, 2]}`` expand to four, from
"fifo at load=1" to "sjf at load=2".
"""

from collections.abc import Iterable, Mapping
from itertools import product
from math import prod
from typing import Any, NamedTuple

from kubesim.studies.sweep.grid import labelled

VARIANTS_MAX = 32
COMBINATIONS_MAX = 256  # of the variants with the varied options' values
Options = Mapping[str, Any]
NamedOptions = Mapping[str, Options]  # the options of each variant, by its name
Vary = Mapping[str, Iterable[Any]]  # option -> its values, as a list or as a dict from label to value
Axes = dict[str, dict[str, Any]]  # varied option -> label -> value


class Setting(NamedTuple):
    """A variant's place in a sweep. It is saved with each run, as a list."""

    series: str  # the variant's name without the varied options
    labels: dict[str, str]  # the value of each varied option, as text: {"load": "2"}

    @property
    def text(self) -> str:
        """The varied options, as in "load=2"."""
        return ", ".join(f"{option}={label}" for option, label in self.labels.items())


class Definition(NamedTuple):
    """A variant after the expansion."""

    options: Options  # its own, with the varied values
    setting: Setting


Expanded = dict[str, Definition]  # by the variant's name


def expand(variants: NamedOptions | None, vary: Vary | None) -> Expanded:
    """Combine each variant with each of the varied values. Raises ValueError."""
    axes = _axes(vary)
    variants = {"": {}} if variants is None else variants
    _check_variants(variants, axes)
    if axes:
        return _combinations(variants, axes)
    option = _swept_option(variants)
    if option is None:
        return _without_labels(variants)
    # Label the variants as if that option had been varied, so that the report draws each metric against it.
    return {str(name): Definition(options, Setting("", {option: str(options[option])})) for name, options in variants.items()}


def expand_with_control(variants: NamedOptions | None, vary: Vary | None, control: str) -> Expanded:
    """Like ``expand``, but the first variant, and so the baseline, has no options. The replay of a recording needs such a variant.

    It is added under the name ``control``, unless nothing is varied and ``variants`` has one already.
    """
    if vary:
        # Each value of a varied option normally has a baseline of its own. Drop the labels, so that all are compared with the control.
        others = {name: each.options for name, each in expand(variants, vary).items()}
        return _without_labels({control: {}, **others})
    if isinstance(variants, Mapping | None):  # ``expand`` refuses anything else
        variants = variants or {}
        baseline = next((name for name, options in variants.items() if not options), control)
        variants = {baseline: {}, **variants}
    return expand(variants, vary)


def _without_labels(variants: NamedOptions) -> Expanded:
    """Return the variants as they are, with no varied option."""
    return {str(name): Definition(options, Setting(str(name), {})) for name, options in variants.items()}


def _combinations(variants: NamedOptions, axes: Axes) -> Expanded:
    """Combine each variant with each value of the varied options, under a name such as "fifo at load=2"."""
    expanded: Expanded = {}
    for combination in product(*axes.values()):
        labels = dict(zip(axes, combination))
        values = {option: axes[option][label] for option, label in labels.items()}
        given = {option: value for option, value in values.items() if value is not None}  # None leaves the option out
        for series, options in variants.items():
            setting = Setting(str(series), labels)
            name = f"{series} at {setting.text}" if series != "" else setting.text
            expanded[name] = Definition({**options, **given}, setting)
    return expanded


def _check_variants(variants: NamedOptions, axes: Axes) -> None:
    """Raise ValueError unless there is a valid number of variants, each of them a dict that sets no varied option."""
    is_small_dict = isinstance(variants, Mapping) and len(variants) <= VARIANTS_MAX
    count = len(variants) * prod(map(len, axes.values())) if is_small_dict else 0
    if not 2 <= count <= COMBINATIONS_MAX:
        in_all = f", or 2 to {COMBINATIONS_MAX} combinations with the varied values" if axes else ""
        raise ValueError(f"expected 2 to {VARIANTS_MAX} variants, as a dict from name to arguments of Cluster or replay{in_all}")
    for name, options in variants.items():
        if not isinstance(options, Mapping):
            raise ValueError(f"variant {name}: expected a dict of arguments of Cluster, without a seed")
        if conflicts := axes.keys() & options.keys():
            raise ValueError(f"variant {name}: {min(conflicts)} is varied too; expected it in one place")


def _axes(vary: Vary | None) -> Axes:
    """Return the *axes*: the values of each varied option by their labels, as in ``{"load": {"1": 1, "2": 2}}``."""
    if not isinstance(vary, Mapping | None):
        raise ValueError(f'vary is {vary!r:.60}; expected a dict from option to its values, such as {{"load": [1, 2]}}')
    axes = {}
    for option, values in (vary or {}).items():
        pairs = labelled(values)
        axes[option] = {_label_text(label): value for label, value in pairs}
        if not pairs or len(axes[option]) < len(pairs):
            raise ValueError(f"the values of {option} are {values!r:.60}; expected a list of different ones, or a dict from label to value")
    return axes


def _label_text(label: object) -> str:
    return "none" if label is None else str(getattr(label, "__name__", label))


def _swept_option(variants: NamedOptions) -> str | None:
    """If the variants differ only in one option, such as ``load`` or ``nodes``, and each has another number there, return that option."""
    first, *others = variants.values()
    differing = [name for name in first if not all(is_same_value(first[name], each.get(name)) for each in others)]
    if len(differing) != 1 or any(each.keys() != first.keys() for each in others):
        return None
    [option] = differing
    values = [each[option] for each in variants.values()]
    are_numbers = all(type(value) in (int, float) for value in values)
    return option if are_numbers and len(set(values)) == len(values) else None


def is_same_value(value: object, other: object) -> bool:
    """Compare two option values, some of which, such as DataFrames, have no usable ``==``."""
    if isinstance(value, str | int | float):
        return type(value) is type(other) and value == other
    return value is other
