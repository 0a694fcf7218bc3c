"""Turn the ``variants`` and ``vary`` arguments of ``compare`` into the workload and the configuration of each variant.

``compare`` runs a workload, such as a trace of jobs, once for each *variant*, which is a named set of options. ``vary`` repeats all
variants for each value of an option, as in ``vary={"load": [1, 2]}``.

A variant may set any option. An option that affects how the workload is read, such as ``load``, gives the variant a workload of its own.
The others configure its cluster.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from inspect import signature
from itertools import product
from math import prod
from typing import Any, NamedTuple

from kubesim.cluster.config import ClusterConfig
from kubesim.drive.progress import Report
from kubesim.studies.compare.replicates import Draws
from kubesim.studies.replay.run import replay
from kubesim.studies.sweep.grid import labelled
from kubesim.studies.workload import Run, Workload, read_workload
from kubesim.types import Object
from kubesim.workload.traces.reading import read_trace

VARIANTS_MAX = 32
COMBINATIONS_MAX = 256  # of the variants with the varied options' values
ADAPTIVE_PERCENTAGE = 0  # upstream's default for percentageOfNodesToScore, which then shrinks as the cluster grows
# The options that affect how the workload is read are the parameters of the functions that read it.
_TRACE_OPTIONS = signature(read_trace).parameters.keys() & signature(replay).parameters.keys()
WORKLOAD_OPTIONS = (signature(read_workload).parameters.keys() | _TRACE_OPTIONS) - {"nodes", "status"}
Options = Mapping[str, Any]
NamedOptions = Mapping[str, Options]  # the options of each variant, by its name
Vary = Mapping[str, Iterable[Any]]  # option -> its values, as a list or as a dict from label to value
Axes = dict[str, dict[str, Any]]  # varied option -> label -> value


class Setting(NamedTuple):
    """A variant's place in a sweep. It is saved with each run, as a list."""

    series: str  # the variant's name without the varied options
    labels: dict[str, str]  # the value of each varied option

    @property
    def text(self) -> str:
        """The varied options, as in "load=2"."""
        return ", ".join(f"{option}={label}" for option, label in self.labels.items())


Expanded = dict[str, tuple[Options, Setting]]  # the options and the setting of each variant, by name


class Variant(NamedTuple):
    """All that a worker needs to run one variant with any seed."""

    workload: Workload
    config: ClusterConfig
    reference_nodes: Sequence[Object]  # the first variant's nodes, for which a generated workload is sized
    load: float  # the factor by which the trace's arrivals were sped up
    draws: Draws  # what each seed draws at random: a slice of the trace, an order of the nodes, both or neither
    setting: Setting

    def start(self, seed: int) -> Run:
        """Prepare the run of a seed. Raises ValueError."""
        workload = self.draws.workload(self.workload, self.load, seed)
        return workload.start(self.draws.config(self.config, seed), seed, self.reference_nodes)


def expand_with_control(variants: NamedOptions | None, vary: Vary | None, control: str) -> Expanded:
    """Like ``expand``, but the first variant, and so the baseline, has no options. The replay of a recording needs such a variant.

    It is added under the name ``control``, unless nothing is varied and ``variants`` has one already.
    """
    if vary:
        # Variants are compared with the first one that has the same labels. Without labels, all are compared with the control.
        others = {name: (options, Setting(name, {})) for name, (options, _) in expand(variants, vary).items()}
        return {control: ({}, Setting(control, {})), **others}
    if isinstance(variants, Mapping | None):  # ``expand`` refuses anything else
        variants = variants or {}
        baseline = next((name for name, options in variants.items() if not options), control)
        variants = {baseline: {}, **variants}
    return expand(variants, vary)


def expand(variants: NamedOptions | None, vary: Vary | None) -> Expanded:
    """Combine each variant with each of the varied values. Raises ValueError."""
    axes = _axes(vary)
    variants = {"": {}} if variants is None else variants
    _check_variants(variants, axes)
    if not axes:
        settings = _implied_settings(variants)
        return {str(name): (options, setting) for (name, options), setting in zip(variants.items(), settings)}
    return _combinations(variants, axes)


def _combinations(variants: NamedOptions, axes: Axes) -> Expanded:
    """Combine each variant with each value of the varied options, under a name such as "fifo at load=2"."""
    expanded: Expanded = {}
    for combination in product(*axes.values()):
        labels = dict(zip(axes, combination))
        values = {option: axes[option][label] for option, label in labels.items()}
        given = {option: value for option, value in values.items() if value is not None}
        for series, options in variants.items():
            setting = Setting(str(series), labels)
            name = f"{series} at {setting.text}" if series != "" else setting.text
            expanded[name] = {**options, **given}, setting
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


def _implied_settings(variants: NamedOptions) -> list[Setting]:
    """Treat variants that differ in one number only, such as ``load`` or ``nodes``, as a sweep of that option."""
    first, *others = variants.values()
    differing = [name for name in first if not all(_is_same(first[name], each.get(name)) for each in others)]
    if len(differing) == 1 and all(each.keys() == first.keys() for each in others):
        values = [each[differing[0]] for each in variants.values()]
        if all(type(value) in (int, float) for value in values) and len(set(values)) == len(values):
            return [Setting("", {differing[0]: str(value)}) for value in values]
    return [Setting(str(name), {}) for name in variants]


def _is_same(value: object, other: object) -> bool:
    """Compare two option values, some of which, such as DataFrames, have no usable ``==``."""
    if isinstance(value, str | int | float):
        return type(value) is type(other) and value == other
    return value is other


def prepare(expanded: Expanded, shared: Options, draws: Draws, seed: int, show: Report | None) -> dict[str, Variant]:
    """Read each variant's inputs and build its cluster once, so that invalid input fails before any run starts. Raises ValueError.

    ``shared`` has the options that apply to all variants, unless a variant sets its own.
    """
    shared = {name: list(value) if isinstance(value, Iterator) else value for name, value in shared.items()}  # may be read repeatedly
    merged = {name: {**shared, **options} for name, (options, _) in expanded.items()}
    reader = _WorkloadReader(_nodes_for_trace(merged.values()), show)
    variants: dict[str, Variant] = {}
    for name, (own, setting) in expanded.items():
        options = merged[name]
        # The shared workload is read outside the ``try``, so that an error in it is not blamed on this variant.
        workload = None if own.keys() & WORKLOAD_OPTIONS else reader.read(options)
        try:
            if "seed" in options:
                raise ValueError("expected a dict of arguments of Cluster, without a seed")
            workload = workload or reader.read(options)
            config = workload.configure({option: value for option, value in options.items() if option not in WORKLOAD_OPTIONS})
            # The first variant uses its own nodes as the reference, and the later ones take that over.
            reference_nodes = next((each.reference_nodes for each in variants.values()), config.all_nodes)
            variants[name] = Variant(workload, config, reference_nodes, options.get("load", 1), draws, setting)
            draws.share(workload, variants[name].load)  # raises if the trace is too short for a slice
            variants[name].start(seed).close()  # raises if a run cannot start
        except ValueError as error:
            raise ValueError(f"variant {name}: {error}") from error
    with_scheduler_config = [name for name, options in merged.items() if options.get("scheduler_config")]
    return _with_equal_sampling(variants, with_scheduler_config)


class _WorkloadReader:
    """Reads a workload once for all variants that have the same options for it."""

    def __init__(self, nodes: Any, show: Report | None) -> None:
        self._read_workload = partial(read_workload, nodes=nodes, status=show)
        self._read: list[tuple[Options, Workload]] = []

    def read(self, options: Options) -> Workload:
        given = {name: value for name, value in options.items() if name in WORKLOAD_OPTIONS}
        for known, workload in self._read:
            if known.keys() == given.keys() and all(_is_same(known[name], given[name]) for name in given):
                return workload
        if given.get("trace") is None and not any(given.get(name) for name in ("manifests", "pods", "snapshot")):
            raise ValueError("there is no workload; expected a trace, manifests, a dump or a number of Pods")
        self._read.append((given, self._read_workload(**given)))
        return self._read[-1][1]


def _nodes_for_trace(variants: Iterable[Options]) -> Any:
    """Return the ``nodes`` argument to read the trace with, since requests that are fractions of a machine depend on the node size.

    If any variant gives None or a number, which select the trace's nodes, return that value. Otherwise return the first variant's.
    """
    given = [options.get("nodes") for options in variants]
    return next((nodes for nodes in given if nodes is None or isinstance(nodes, int)), given[0])


def _with_equal_sampling(variants: dict[str, Variant], with_scheduler_config: Sequence[str]) -> dict[str, Variant]:
    """Make the variants without a scheduler configuration sample nodes as upstream does, if a variant with a configuration does so.

    Without a configuration, kubesim scores every node. With one, it defaults to upstream's sample of the nodes. Above 100 nodes, that
    difference would be mistaken for an effect of the configuration.
    """
    schedulers = (variants[name].config.scheduler for name in with_scheduler_config)
    if not any(each is not None and each.percentage == ADAPTIVE_PERCENTAGE for each in schedulers):
        return variants

    def with_adaptive_sampling(variant: Variant) -> Variant:
        config = variant.config
        assert config.scheduler is not None
        return variant._replace(config=replace(config, scheduler=replace(config.scheduler, percentage=ADAPTIVE_PERCENTAGE)))

    return {name: variant if name in with_scheduler_config else with_adaptive_sampling(variant) for name, variant in variants.items()}
