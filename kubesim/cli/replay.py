"""``kubesim replay``: replay a recorded or generated trace of Pods on a set of nodes, and print waiting times and resource allocation."""

import time
from dataclasses import replace
from textwrap import fill
from typing import TYPE_CHECKING, Any

import click

from kubesim._lazy import preload
from kubesim.cli import options as shared
from kubesim.cli.errors import BadInput
from kubesim.cli.progress import ReplayProgress, status_text
from kubesim.cli.reporting import print_json, print_report, print_text, print_warnings, report_option, truncate_rows

if TYPE_CHECKING:
    from kubesim.results import Results, Table

JSON_SAMPLES, TEXT_SAMPLES = 200, 10  # the number of intervals into which the printed time series is divided
CAUSES_MAX, OWNERS_MAX = 5, 10  # rows in the tables of waiting causes and of job owners


@click.command()
@click.argument("trace", required=False)
@click.option("--manifests", multiple=True, metavar="FILE", help="Objects that exist before the first job. Repeat for several.")
@click.option("--generate", type=int, metavar="N", help="Generate N Pods and their nodes, in place of TRACE. Some Pods have to wait.")
@shared.cluster_options
@shared.trace_options
@shared.cluster_option("--queue", metavar="NAME", help=shared.QUEUE_HELP)
@shared.cluster_option("--external-scheduler", metavar="COMMAND", help=shared.EXTERNAL_HELP)
@shared.json_option
@shared.output_options
@report_option
def replay(
    trace: str | None, generate: int | None, as_json: bool, output: str | None, table_format: str, report: str | None, **inputs: Any
) -> None:
    """TRACE is a table with the columns arrival, duration, cpu and memory, a public trace as it is published (SWF, sacct, Batsim, Helios,
    Philly, Alibaba, Google, Azure), or a folder with one and its nodes. See docs/guides/replay.md.

    \b
    Examples:
      kubesim replay --generate 1000000
      kubesim replay examples/trace --report report.html
      kubesim replay pods.csv --nodes-file nodes.csv --json
      kubesim replay openb/ --nodes 12 --scheduler-config packing.yaml --output results
      kubesim replay jobs.csv --nodes 20 --faults failures.yaml --checkpoint 30m --checkpoint-cost 20s
      kubesim replay t.csv --external-scheduler "kube-scheduler --config {config} --secure-port 0"
      kubesim replay NASA-iPSC-1993.swf.gz --window 7d..14d --load 2
      kubesim replay jobs.csv --nodes 20 --column arrival=submitted:ms --column memory=ram:GiB
    """
    # ``inputs`` has the values of the trace options, such as --window and --load.
    started = time.perf_counter()
    if (trace is None) == (generate is None):
        raise BadInput("expected either a TRACE or --generate N")
    shared.check_output(output, table_format)
    preload("kubesim.studies.replay.start")
    from kubesim.drive.session import infrequent_gc
    from kubesim.studies.configuration import configure_run
    from kubesim.studies.replay.start import start_run
    from kubesim.studies.replay.synthetic import generate_trace
    from kubesim.studies.sampling_note import peak_node_count, sampling_note
    from kubesim.studies.workload import read_workload

    click.get_current_context().with_resource(infrequent_gc())
    with shared.bad_input(), status_text() as status:
        options = shared.cluster_arguments()
        if "queue" not in options:
            shared.load_queues([])  # refuses the flags that need a queue
        seed = options.get("seed", 0)
        source = trace if generate is None else generate_trace(generate, seed, has_selectors=options.keys().isdisjoint(("nodes", "pools")))
        workload = read_workload(source, nodes=options.get("nodes"), status=status, cluster_options=options, **inputs)
        config = configure_run(workload, options)
        run = start_run(workload, config, seed)
    with ReplayProgress(run.player) as progress:  # the player submits the jobs of the trace
        pending = run.play(progress.update)
    digest = run.digest if as_json else ""
    del run, progress  # the tables can then use the run's memory
    results = pending.build()
    title = f"kubesim replay {trace or f'--generate {generate}'}"
    sampling = sampling_note(config, peak_node_count(results))
    shared.save_output(output, table_format, results, report, lambda: replace(results.report(title), answer=_answer(results, sampling)))
    print_warnings(results._coded_warnings)
    if as_json:
        # The mode says whether a whole cluster was simulated or only its scheduler. The digest is a hash that equal runs share.
        summary = {"seed": seed, "mode": results.mode, "mode_reason": results.mode_reason, "kubernetes_version": results.kubernetes_version}
        summary |= {"digest": digest, "wall_seconds": round(time.perf_counter() - started, 3)}
        series = _downsample(results.series, JSON_SAMPLES)
        summary |= {"nodes": len(results.nodes), "metrics": results.metrics, "owners": list(results.owners)}
        summary["reading"] = results.reading and results.reading.to_dict()
        summary["accounting"] = list(results.accounting)
        summary["scheduler_routes"] = results.scheduler_routes and results.scheduler_routes.to_dict()
        summary |= {"sampling": sampling} if sampling else {}
        print_json({**summary, "warnings": results.warnings, "series": list(series)})
    else:
        how = f"Replayed in {results.mode} mode in {time.perf_counter() - started:.1f} s: {results.mode_reason}."
        _print_results(results, _answer(results, sampling), f"{how} Kubernetes {results.kubernetes_version}.")


def _downsample(series: "Table", steps: int) -> "Table":
    """Return the rows of ``series`` at ``steps + 1`` evenly spaced times, or all of it if it has at most ``steps`` rows."""
    if len(series) <= steps:
        return series
    row_times = series.array("time")
    first, last = row_times[0], row_times[-1]
    times = [min(first + (last - first) * (step / steps), last).item() for step in range(steps + 1)]
    rows = series.take(row_times.searchsorted(times, "right") - 1)  # the last row at or before each time
    return series.from_rows({**row, "time": moment} for row, moment in zip(rows, times))


def _answer(results: "Results", sampling: str) -> str:
    return f"{results.answer()}\n{sampling}" if sampling else results.answer()


def _print_results(results: "Results", answer: str, footer: str) -> None:
    from kubesim.report import Section
    from kubesim.report.units import percent, time_unit
    from kubesim.results import sections
    from kubesim.results.metrics import METRICS, RESOURCE_METRICS, SCALING_METRICS, resources_of, share

    metrics = results.metrics
    series = _downsample(results.series, TEXT_SAMPLES)
    resources = resources_of(series)
    usage_rows = [(name, *(percent(metrics[f"{name}_{kind}"]) for kind in RESOURCE_METRICS)) for name in resources]
    allocated_shares = [map(percent, share(series, name, "allocated")) for name in resources]
    unit, unit_seconds = time_unit(series["time"][-1])
    times = [f"{seconds / unit_seconds:,.2f} {unit}" for seconds in series["time"]]
    time_rows = list(zip(times, series["bound_pods"], series["pending_pods"], *allocated_shares))
    cause_rows = [(pods, cause) for cause, pods, *_ in sections.causes(results.pods, series["time"][-1]).rows[:CAUSES_MAX]]
    metric_names = [name for name in METRICS if name.startswith(("wait", "makespan", "nodes_in", "cost"))]
    metric_names += ["node_hours", *SCALING_METRICS] if "nodes_launched" in metrics else []
    # The tables about jobs are shown only if they say something that the metrics about Pods do not.
    has_jobs = metrics["jobs"] < metrics["pods"] or len(results.owners) or metrics["attempts"] > metrics["pods"]
    has_jobs = has_jobs or metrics["job_wait_max_seconds"] != metrics["wait_max_seconds"]
    jobs = [truncate_rows(each, OWNERS_MAX) for each in sections.jobs(metrics, results.owners)] if has_jobs else []
    tables = [  # a Section is (title, column headers, rows)
        Section("", ("", ""), sections.figures(metrics, metric_names)),
        *jobs,
        Section("", ("resource", *RESOURCE_METRICS), usage_rows),
        Section("", ("time", "on a node", "in the queue", *resources), time_rows),
        Section("", ("Pods", "waited because of"), cause_rows),
        *sections.reading(results.reading),
        *sections.accounting(results.accounting),
    ]
    print_report(answer, tables)
    print_text(f"\n{fill(footer, 100)}")
