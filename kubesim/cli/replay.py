"""``kubesim replay``: a trace of Pods on a list of nodes."""

import time
from bisect import bisect_right
from typing import TYPE_CHECKING, Any

import click

from kubesim.cli import options as shared
from kubesim.cli.progress import ReplayProgress
from kubesim.cli.reporting import print_json, print_report, print_warnings, report_option

if TYPE_CHECKING:
    from kubesim.results import Results, Table

JSON_SAMPLES, TEXT_SAMPLES, CAUSES_MAX = 200, 10, 5


@click.command()
@click.argument("trace")
@shared.cluster_options
@shared.trace_options
@shared.json_option
@shared.output_options
@report_option
def replay(trace: str, as_json: bool, output: str | None, table_format: str, report: str | None, **inputs: Any) -> None:
    """Replay a trace of Pods: waits, makespan and allocation over time.

    TRACE is a CSV file with the columns arrival, duration, cpu and memory, and optionally name, gpu, priority and labels. Or it is a
    folder with pods.csv and nodes.csv, or with the files of the openb trace. See docs/guides/replay.md.

    \b
    Examples:
      kubesim replay examples/trace --report report.html
      kubesim replay pods.csv --nodes-file nodes.csv --json
      kubesim replay openb/ --nodes 12 --scheduler-config packing.yaml --output results
    """
    started = time.perf_counter()
    shared.check_output(output, table_format)
    from kubesim.drive.session import steady_collector
    from kubesim.studies.workload import read_workload

    click.get_current_context().with_resource(steady_collector())
    with shared.bad_input():
        options = shared.cluster_arguments()
        seed = options.get("seed", 0)
        workload = read_workload(trace, **inputs)
        run = workload.start(workload.configure(options), seed)
    with ReplayProgress(run.player) as progress:
        results = run.finish(progress.update)
    shared.save_output(output, table_format, results, report, lambda: results.report(f"kubesim replay {trace}"))
    print_warnings(results.warnings)
    if as_json:
        facts = {"seed": seed, "mode": run.mode, "mode_reason": run.mode_reason}
        facts |= {"digest": run.digest, "wall_seconds": round(time.perf_counter() - started, 3)}
        series = _sample(results.series, JSON_SAMPLES)
        print_json({**facts, "nodes": len(results.nodes), "metrics": results.metrics, "warnings": results.warnings, "series": list(series)})
    else:
        _print(results)


def _sample(series: "Table", steps: int) -> "Table":
    """The series at evenly spaced times, unless it is that short already."""
    if len(series) <= steps:
        return series
    times = [series["time"][-1] * (step / steps) for step in range(steps + 1)]
    return series.from_rows({**series[bisect_right(series["time"], moment) - 1], "time": moment} for moment in times)


def _print(results: "Results") -> None:
    from kubesim.report import Section
    from kubesim.report.units import duration, percent
    from kubesim.results import sections
    from kubesim.results.metrics import METRICS, RESOURCE_METRICS, resources_of, share

    metrics, series = results.metrics, _sample(results.series, TEXT_SAMPLES)
    resources = resources_of(series)
    usage = [(name, *(percent(metrics[f"{name}_{kind}"]) for kind in RESOURCE_METRICS)) for name in resources]
    shares = [map(percent, share(series, name, "allocated")) for name in resources]
    over_time = list(zip(map(duration, series["time"]), series["bound_pods"], series["pending_pods"], *shares))
    causes = [(pods, cause) for cause, pods, *_ in sections.causes(results.pods, metrics["duration_seconds"]).rows[:CAUSES_MAX]]
    figures = [name for name in METRICS if name.startswith(("wait", "makespan", "nodes", "cost"))]
    tables = [
        Section("", ("", ""), sections.figures(metrics, figures)),
        Section("", ("resource", *RESOURCE_METRICS), usage),
        Section("", ("time", "on a node", "in the queue", *resources), over_time),
        Section("", ("Pods", "waited because of"), causes),
    ]
    print_report(results.answer(), tables)
