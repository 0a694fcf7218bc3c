"""``compare``: run one workload on several variants of a cluster, with the same seeds.

A variant is a named set of ``Cluster`` arguments. All inputs are read and validated first. The runs then execute as a ``sweep`` (one
task per variant and seed, usually in parallel), and ``Comparison`` computes the differences.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Unpack

from kubesim.cluster.config import ClusterConfig, Duration
from kubesim.results import folder as folders
from kubesim.studies.compare.comparison import Comparison
from kubesim.studies.compare.custom_metrics import CustomMetric, CustomMetrics, measure, read_metrics
from kubesim.studies.compare.report import details_of
from kubesim.studies.replay.options import VariantOptions
from kubesim.studies.sweep.executors import ExecutorSpec
from kubesim.studies.sweep.grid import Seeds, seed_list
from kubesim.studies.sweep.run import OnProgress, run_sweep
from kubesim.studies.workload import Workload, read_workload
from kubesim.types import Object
from kubesim.workload.traces.options import Pairs

VARIANTS_MAX = 32
OWNERS_MAX = 200  # of the users or teams that own a trace's jobs, only those with the most jobs are compared
ADAPTIVE_PERCENTAGE = 0  # upstream's default for percentageOfNodesToScore, which then shrinks as the cluster grows


def compare(
    variants: Mapping[str, Mapping[str, Any]],
    *,
    trace: Any = None,
    manifests: Any = None,
    snapshot: Any = None,
    reschedule: bool = False,
    pods: int = 0,
    trace_format: str | None = None,
    columns: Pairs = (),
    machine: Pairs = (),
    window: str | Sequence[Any] | None = None,
    warm_start: bool = False,
    load: float = 1,
    limit: int | None = None,
    saturate: float | None = None,
    faults: str | Path | None = None,
    demand: Any = None,
    until: Duration | None = None,
    recursive: bool = False,
    create_namespaces: bool = False,
    mode: str = "auto",
    metrics: Mapping[str, CustomMetric] | None = None,
    seeds: Seeds = 5,
    executor: ExecutorSpec = None,
    output: str | Path | None = None,
    table_format: str = "csv",
    progress: bool | OnProgress = True,
    **options: Unpack[VariantOptions],
) -> Comparison:
    """Run a workload on each variant with each seed. The first variant is the baseline with which the others are compared.

    Args:
        variants: Name to arguments of ``Cluster``, usually ``scheduler_config``, ``scheduler_plugins`` or ``nodes``; with a trace also
            ``queue``, ``quotas``, ``borrowing``, ``policy`` and ``overcommit``, as in ``replay``.
        trace: A trace, as in ``replay``.
        manifests: What ``Cluster.apply`` takes.
        snapshot: A dump of a cluster's objects, as ``Cluster.from_snapshot`` takes it. A variant's nodes are added to the dump's.
        reschedule: Schedule the dump's Pods again; a variant's nodes then replace the dump's. Implied if a dump is the only input.
        pods: Generate Deployments with this many Pods.
        trace_format: As in ``replay``.
        columns: As in ``replay``.
        machine: As in ``replay``; by default the size of the first variant's nodes.
        window: As in ``replay``.
        warm_start: As in ``replay``.
        load: As in ``replay``.
        limit: As in ``replay``.
        saturate: As in ``replay``.
        faults: A FaultScenario file.
        demand: A file or table with a time column, a column for each metric, and optionally ``workload``. Runs last until it ends.
        until: Stop each run after this virtual time instead of when nothing more happens.
        recursive: Also read the subfolders of a folder of manifests.
        create_namespaces: Create the namespaces that the manifests use but do not define.
        mode: As in ``replay``; the columns ``mode`` and ``mode_reason`` of ``runs`` show which mode each run used, and why.
        metrics: More metrics by name, each a function from a run's ``Results`` to a number or None. Pair it with the direction that is
            better, as in ``(function, "lower")``, to get the verdicts "better" and "worse".
        seeds: As in ``sweep``.
        executor: As in ``sweep``.
        output: A folder, as in ``sweep``. It also receives the tables ``runs`` and ``comparison``.
        table_format: "csv" or "parquet".
        progress: As in ``sweep``.
        options: Arguments of ``Cluster`` that all variants share.

    Raises:
        ValueError: For bad input in any variant, before any run starts.
    """
    if not isinstance(variants, Mapping) or not 2 <= len(variants) <= VARIANTS_MAX:
        raise ValueError(f"expected 2 to {VARIANTS_MAX} variants, as a dict from name to arguments of Cluster")
    if trace is None and not (manifests or pods or snapshot):
        raise ValueError("there is no workload; expected a trace, manifests, a dump or a number of Pods")
    folders.check_format(table_format)
    seeds = seed_list(seeds)
    inputs: dict[str, Any] = {"pods": pods, "limit": limit, "saturate": saturate, "faults": faults, "demand": demand, "until": until}
    trace_options: dict[str, Any] = {"trace_format": trace_format, "columns": columns, "machine": machine, "window": window, "load": load}
    trace_options["warm_start"] = warm_start
    custom_metrics = read_metrics(metrics)
    inputs |= {"recursive": recursive, "create_namespaces": create_namespaces, "mode": mode}
    inputs["nodes"] = _nodes_for_trace(variants, options)
    workload = read_workload(trace, manifests, snapshot, reschedule, **inputs, **trace_options)
    configs = _validated_configs(workload, variants, options, seeds[0])
    reference_nodes = next(iter(configs.values())).all_nodes  # the baseline's nodes, for which a generated workload is sized
    function = partial(_run, workload, reference_nodes, seeds[0], custom_metrics)
    comparison = Comparison(run_sweep(function, {"variant": configs}, seeds, executor, output, progress))
    if output is not None:
        saved = Comparison.load(output)  # includes the seeds that earlier calls ran into this folder
        folders.write_tables(Path(output), saved.tables, table_format)
    return comparison


def _nodes_for_trace(variants: Mapping[str, Any], shared: Mapping[str, Any]) -> Any:
    """Return the ``nodes`` argument to read the trace with, since requests that are fractions of a machine depend on the node size.

    If any variant gives None or a number, which select the trace's nodes, return that value. Otherwise return the first variant's.
    """
    given = [{**shared, **options}.get("nodes") for options in variants.values() if isinstance(options, Mapping)]
    return next((nodes for nodes in given if nodes is None or isinstance(nodes, int)), given[0] if given else None)


def _validated_configs(workload: Workload, variants: Mapping[str, Any], shared: Mapping[str, Any], seed: int) -> dict[str, ClusterConfig]:
    """Return each variant's configuration. Its cluster is built once, so that invalid input fails before any run starts."""
    configs = {}
    for name, options in variants.items():
        try:
            if not isinstance(options, Mapping) or "seed" in {**shared, **options}:
                raise ValueError("expected a dict of arguments of Cluster, without a seed")
            configs[str(name)] = workload.configure({**shared, **options})
            reference_nodes = next(iter(configs.values())).all_nodes
            workload.start(configs[str(name)], seed, reference_nodes)
        except ValueError as error:
            raise ValueError(f"variant {name}: {error}") from error
    return _with_equal_sampling(configs, [str(name) for name in variants if {**shared, **variants[name]}.get("scheduler_config")])


def _with_equal_sampling(configs: dict[str, Any], with_scheduler_config: Sequence[str]) -> dict[str, ClusterConfig]:
    """Make the variants without a scheduler configuration sample nodes as upstream does, if a variant with a configuration does so.

    Without a configuration, kubesim scores every node. With one, it defaults to upstream's sample of the nodes. Above 100 nodes, that
    difference would be mistaken for an effect of the configuration.
    """
    if not any(configs[name].scheduler.percentage == ADAPTIVE_PERCENTAGE for name in with_scheduler_config):
        return configs

    def with_adaptive_sampling(config: ClusterConfig) -> ClusterConfig:
        assert config.scheduler is not None
        return replace(config, scheduler=replace(config.scheduler, percentage=ADAPTIVE_PERCENTAGE))

    return {name: config if name in with_scheduler_config else with_adaptive_sampling(config) for name, config in configs.items()}


def _run(
    workload: Workload, reference_nodes: Sequence[Object], first_seed: int, custom_metrics: CustomMetrics, variant: ClusterConfig, seed: int
) -> dict[str, Any]:
    """Run one variant with one seed, and return its row of the table of runs. Data for charts is kept only for the first seed."""
    results = workload.start(variant, seed, reference_nodes).finish()
    modes = {"mode": results.mode, "mode_reason": results.mode_reason}
    extras = {"warnings": results.warnings, "details": details_of(results) if seed == first_seed else None}
    owners = {"owners": results.owners[:OWNERS_MAX]} if len(results.owners) else {}
    return {**results.metrics, **measure(custom_metrics, results), **modes, **extras, **owners}
