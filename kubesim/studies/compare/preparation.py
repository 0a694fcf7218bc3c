"""Read the workload and build the configuration of each variant of ``compare``, before any run starts.

A *variant* is a named set of options. An option that affects how the workload is read, such as ``load``, gives the variant a workload of
its own. The others configure its cluster.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import replace
from functools import partial
from inspect import signature
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from kubesim.cluster.config import ClusterConfig
from kubesim.report.progress import Report
from kubesim.studies.compare.inputs import trace_input
from kubesim.studies.compare.replicates import Draws
from kubesim.studies.compare.variants import Expanded, Options, Setting, is_same_value
from kubesim.studies.configuration import check_option_names, configure_run
from kubesim.studies.prepared_run import Run
from kubesim.studies.replay import dispatch
from kubesim.studies.replay.modes import ConfigChecks
from kubesim.studies.replay.reuse import cluster_key, keep_setup, take_setup_of
from kubesim.studies.replay.run import replay
from kubesim.studies.replay.start import start_run
from kubesim.studies.sampling_note import ADAPTIVE
from kubesim.studies.workload import Workload, read_workload
from kubesim.types import Object
from kubesim.workload.traces.reading import read_trace
from kubesim.workload.traces.trace import Trace

# The options that affect how the workload is read are the parameters of the functions that read it.
_TRACE_OPTIONS = signature(read_trace).parameters.keys() & signature(replay).parameters.keys()
WORKLOAD_OPTIONS = (signature(read_workload).parameters.keys() | _TRACE_OPTIONS) - {"nodes", "status"}
VARIANT_OPTIONS = {*WORKLOAD_OPTIONS, *dispatch.OPTIONS}  # beside those of ``Cluster``


class Variant(NamedTuple):
    """All that a worker needs to run one variant with any seed."""

    workload: Workload
    config: ClusterConfig
    reference_nodes: Sequence[Object]  # the first variant's nodes, for which a generated workload is sized
    load: float  # the factor by which the trace's arrivals were sped up
    draws: Draws  # what each seed draws at random: a slice of the trace, an order of the nodes, both or neither
    setting: Setting
    nodes_note: str = ""  # says so if its nodes replace those of a dump
    samples_like: str = ""  # the variant whose node sampling this one has taken over, since it has no scheduler configuration
    trace_input: dict[str, Any] = {}  # noqa: RUF012 (read-only)  # what each run saves about the whole trace
    is_drawn: bool = False  # whether a function has drawn the trace, for one seed
    checks: ConfigChecks | None = None  # of ``config``, if a run leaves its scheduling engine to the next one with the same nodes

    @contextmanager
    def started(self, seed: int) -> Iterator[Run]:
        """Prepare the run of a seed, for a ``with`` block. Raises ValueError."""
        workload = self.draws.workload(self.workload, self.load, seed)
        config = self.draws.config(self.config, seed)
        if self.checks is None:
            yield start_run(workload, config, seed, self.reference_nodes)
            return
        setup = take_setup_of(config, self.checks)
        run = setup.start(workload, seed, reference_nodes=self.reference_nodes)
        yield run
        keep_setup(setup, run)

    def constants(self) -> list[object]:
        """Return the large parts that no run changes. Only a plugin gets the nodes, or the objects that a slice shares with its trace."""
        trace = self.workload.trace
        parts: list[object] = [self.config.nodes, self.config.scheduler, self.reference_nodes] if self.checks else []
        if trace is not None and not self.config.lists_users_plugins:
            parts.append(trace if self.slice_share() else trace.nodes)
        return parts

    def slice_share(self) -> float:
        """Return the share of the trace that a seed's slice covers, or 0 without slices. Raises ValueError if the trace is too short."""
        return self.draws.share(self.workload, self.load)


Variants = dict[str, Variant]  # by name


def prepare_seeds(expanded: Expanded, shared: Options, draws: Draws, seeds: Sequence[int], show: Report | None) -> dict[int, Variants]:
    """Read each variant's inputs and build its cluster, so that invalid input fails before any run starts. Raises ValueError.

    ``shared`` has the options that apply to all variants, unless a variant sets its own. If a function draws a trace, each seed gets
    variants of its own. Otherwise the result has only the first seed, whose variants serve all.
    """
    shared = _with_lists(shared)
    expanded = {name: each._replace(options=_with_lists(each.options)) for name, each in expanded.items()}
    nodes_by_key: dict[bytes, tuple[Object, ...]] = {}
    is_drawn = any(callable({**shared, **each.options}.get("trace")) for each in expanded.values())
    return {seed: _prepare(expanded, shared, draws, seed, show, nodes_by_key) for seed in (seeds if is_drawn else seeds[:1])}


def _with_lists(options: Options) -> Options:
    """Return options that can be read repeatedly."""
    return {name: list(value) if isinstance(value, Iterator) else value for name, value in options.items()}


def _prepare(
    expanded: Expanded, shared: Options, draws: Draws, seed: int, show: Report | None, nodes_by_key: dict[bytes, tuple[Object, ...]]
) -> Variants:
    """Return the variants for a seed. ``nodes_by_key`` has the nodes of each ``cluster_key`` so far."""
    merged = {name: {**shared, **each.options} for name, each in expanded.items()}
    reader = _WorkloadReader(_nodes_for_trace(merged.values()), show, seed)
    variants: dict[str, Variant] = {}
    reference_nodes = None
    for name, options in merged.items():
        if WORKLOAD_OPTIONS.isdisjoint(expanded[name].options):
            reader.read(options)  # an error in the shared workload must not be blamed on this variant
        try:
            workload, config = _configure(options, reader)
            cluster_options = {option: options[option] for option in sorted(options.keys() - VARIANT_OPTIONS)}
            key = cluster_key(workload, cluster_options | {"nodes": config.nodes}) if config.nodes else None  # also those of a file
            if key is not None and nodes_by_key.setdefault(key, config.nodes) is not config.nodes:
                config = replace(config, nodes=nodes_by_key[key])
            if reference_nodes is None:
                reference_nodes = config.nodes if config.snapshot is None else config.all_nodes
            note = _nodes_note(workload, options.get("nodes"))
            variant = Variant(workload, config, reference_nodes, options.get("load", 1), draws, expanded[name].setting, note)
            may_keep_engine = key is not None and not draws.shuffles_nodes
            variant = variant._replace(is_drawn=callable(options.get("trace")), checks=ConfigChecks.of(config) if may_keep_engine else None)
            # These two only check that a run can start.
            variant.slice_share()
            with variant.started(seed) as run:
                run.close()
            variants[name] = variant._replace(trace_input=trace_input(variant))
        except ValueError as error:
            raise ValueError(f"variant {name}: {error}") from error
    with_scheduler_config = [name for name, options in merged.items() if options.get("scheduler_config")]
    return _with_equal_sampling(variants, with_scheduler_config)


def _configure(options: Options, reader: "_WorkloadReader") -> tuple[Workload, ClusterConfig]:
    """Return the workload that a variant's options describe, and the configuration that the rest of them give."""
    if "seed" in options:
        raise ValueError("expected a dict of arguments of Cluster, without a seed")
    check_option_names(options, "a variant", VARIANT_OPTIONS)
    workload = reader.read(options).split_for(options)
    return workload, configure_run(workload, {name: value for name, value in options.items() if name not in WORKLOAD_OPTIONS})


def _nodes_note(workload: Workload, nodes: Any) -> str:
    if nodes is None or workload.snapshot is None or not (workload.reschedule or workload.recording):
        return ""
    from kubesim.studies.rescheduling import replacement_note

    return replacement_note(workload.snapshot, nodes)


class _WorkloadReader:
    """Reads a workload once for all variants that have the same options for it."""

    def __init__(self, nodes: Any, show: Report | None, seed: int) -> None:
        self._seed = seed
        self._drawn: dict[int, Any] = {}  # the jobs, by the id of their function
        self._read_workload = partial(read_workload, nodes=nodes, status=show)
        self._read: list[tuple[Options, Workload]] = []

    def read(self, options: Options) -> Workload:
        given = {name: value for name, value in options.items() if name in WORKLOAD_OPTIONS}
        for known, workload in self._read:
            if known.keys() == given.keys() and all(is_same_value(known[name], given[name]) for name in given):
                return workload
        if given.get("trace") is None and not any(given.get(name) for name in ("manifests", "pods", "snapshot")):
            raise ValueError("there is no workload; expected a trace, manifests, a dump or a number of Pods")
        if isinstance(given.get("trace"), list | tuple) and any(map(_is_whole_trace, given["trace"][:1])):
            raise ValueError('trace is a list of traces; expected one, or vary={"trace": {"first": ..., "second": ...}} to run each')
        self._read.append((given, self._read_workload(**given | self._drawn_trace(given.get("trace")), cluster_options=options)))
        return self._read[-1][1]

    def _drawn_trace(self, draw: Any) -> dict[str, Any]:
        """Call a function only once for a seed, so that all variants get the same jobs, even if it has its own source of randomness."""
        if not callable(draw):
            return {}
        if id(draw) not in self._drawn:
            jobs = draw(np.random.default_rng(self._seed))
            if jobs is None:
                raise ValueError("the function given as trace returned None; expected the jobs of a seed")
            self._drawn[id(draw)] = list(jobs) if isinstance(jobs, Iterator) else deepcopy(jobs)  # the function may reuse its arrays
        return {"trace": self._drawn[id(draw)]}


def _is_whole_trace(item: Any) -> bool:
    """Return whether an item of a list is no row, but a trace, a file, a DataFrame, a list of rows or a dict of columns."""
    if isinstance(item, Mapping):
        return bool(item) and all(isinstance(cells, list | np.ndarray) for cells in item.values())
    has_rows = isinstance(item, list) and any(isinstance(row, Mapping) for row in item[:1])
    return has_rows or isinstance(item, Trace | Path | str) or hasattr(item, "columns")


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
    schedulers = {name: variants[name].config.scheduler for name in with_scheduler_config}
    sampling_names = [name for name, each in schedulers.items() if each is not None and each.percentage == ADAPTIVE]
    if not sampling_names:
        return variants

    def with_adaptive_sampling(variant: Variant) -> Variant:
        config = variant.config
        assert config.scheduler is not None
        scheduler = replace(config.scheduler, percentage=ADAPTIVE)
        config = replace(config, scheduler=scheduler)
        return variant._replace(config=config, samples_like=sampling_names[0], checks=variant.checks and ConfigChecks.of(config))

    return {name: variant if name in with_scheduler_config else with_adaptive_sampling(variant) for name, variant in variants.items()}
