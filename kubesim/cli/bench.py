"""``kubesim bench scheduling``: measure the scheduler on workloads in the format of Kubernetes' scheduler_perf benchmark.

As in scheduler_perf, a test *case* has several workloads, such as "SchedulingBasic/500Nodes"; the help text calls them its sizes. If
several workloads are selected, each runs in a subprocess, so that its peak memory is measured separately.
"""

import gc
import json
import subprocess
import sys
import time
from contextlib import nullcontext
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kubesim.cli.errors import BadInput
from kubesim.cli.options import (
    bad_input,
    cluster_arguments,
    gates_option,
    json_option,
    plugin_option,
    release_argument,
    scheduler_config_option,
    score_option,
    version_option,
)
from kubesim.cli.progress import peak_memory_bytes
from kubesim.cli.reporting import print_json, print_report, print_text, print_warnings

if TYPE_CHECKING:
    from kubesim.api.release import Release

SCALE_MAX = 1000
COLUMNS = ("workload", "nodes", "Pods", "Pods/s", "µs/Pod", "with API", "p50 µs", "p99 µs", "MB", "digest")
PLUGIN_COLUMNS = ("workload", "plugin", "work")
Row = dict[str, Any]  # the measurements of one workload, as ``--json`` prints them


@click.group()
def bench() -> None:
    """
    \b
    Example:
      kubesim bench scheduling
    """


@bench.command()
@click.argument("workload", default="")
@click.option("--file", "path", metavar="FILE", help="A workload file, in scheduler_perf's format.  [default: kubesim's own]")
@click.option("--labels", default="", metavar="A,-B", help="Only workloads with label A and without label B.")
@click.option("--scale", type=float, default=1.0, show_default=True, metavar="X", help="Multiply every count of nodes and Pods.")
@click.option("--batch", type=int, default=256, show_default=True, metavar="N", help="Pods taken from the queue at a time.")
@click.option("--seed", type=int, default=0, show_default=True, metavar="S", help="Random seed for ties between nodes.")
@version_option
@gates_option
@scheduler_config_option
@plugin_option
@score_option
@click.option("--cpu", "is_cpu", is_flag=True, help="Measure the process's CPU time, not wall time: for a busy machine.")
@click.option("--list", "only_list", is_flag=True, help="Print the names of the workloads.")
@json_option
def scheduling(workload: str, path: str | None, labels: str, only_list: bool, as_json: bool, **settings: Any) -> None:
    """Run scheduler_perf workloads: Pods per second, latencies, memory, and a digest of the placements.

    WORKLOAD is the name of a test case ("TopologySpreading") or of one of its sizes ("SchedulingBasic/500Nodes"); without one, all that
    are labelled "performance" run. "Pods/s" and the latencies count scheduling cycles only: filter, score, choose. "with the API" is Pods
    per second from create to bound, as scheduler_perf measures it. The exit status is 1 if Pods stay pending unexpectedly. A workload that
    cannot run is skipped with a warning; the exit status is 2 if none is left.

    --scheduler-config takes the place of a test case's own configuration. Either may enable a --plugin, and give it arguments. If it does
    not, the plugin is added to every profile.

    \b
    Examples:
      kubesim bench scheduling
      kubesim bench scheduling SchedulingBasic --json
      kubesim bench scheduling SchedulingBasic --plugin mine.py:Mine --scheduler-config mine.yaml
      kubesim bench scheduling --file misc/performance-config.yaml --labels integration-test
    """
    from kubesim.workload.scheduler_perf.cases import find

    if not 0 < settings["scale"] <= SCALE_MAX:
        raise BadInput(f"--scale is {settings['scale']}; expected a number above 0, at most {SCALE_MAX}")
    if settings["batch"] < 1:
        raise BadInput(f"--batch is {settings['batch']}; expected 1 or more")
    with bad_input():
        given = cluster_arguments()
    settings["release"] = release_argument(given)
    cases = _read_cases(path, workload)
    names = [f"{case.name}/{each.name}" for case in cases for each in case.workloads]
    if not names or len(set(names)) < len(names):
        raise BadInput(f"{path}: expected at least one workload, and a different name for each")
    if only_list:
        print_text(json.dumps(names, indent=2) if as_json else "\n".join(names))
        return
    chosen = list(find(cases, workload, labels.replace(",", " ").split()))
    if not chosen:
        wanted = f'"{workload}"' + (f" with the labels {labels}" if labels else "")
        raise BadInput(f"there is no workload {wanted}; expected one of {', '.join(names)}")
    if "scheduler_config" in given:
        replaced = [case.name for case, _ in chosen if case.scheduler_config_path is not None]
        print_warnings([f"{name}: --scheduler-config replaces its schedulerConfigPath" for name in dict.fromkeys(replaced)])
    progress = click.progressbar(chosen, label="workloads", file=sys.stderr) if sys.stderr.isatty() else nullcontext(chosen)
    with progress as cases_and_workloads:
        if len(chosen) == 1:
            rows = [_measure(case, each, given, **settings) for case, each in cases_and_workloads]
        else:
            rows = [_measure_in_subprocess(case, each, path, **settings) for case, each in cases_and_workloads]
    if not any(rows):
        raise BadInput("none of the workloads can run")
    _print_results([row for row in rows if row], as_json)


def _read_cases(path: str | None, selection: str) -> list[Any]:
    """Read the valid test cases. An invalid case is an error if ``selection`` names it, and a warning if ``selection`` is empty."""
    from kubesim.workload.scheduler_perf.cases import bundled_files, read_cases

    problems_by_case: dict[str, list[Any]] = {}
    with bad_input():
        files = [Path(path)] if path is not None else bundled_files()
        cases = [case for file in files for case in read_cases(file, problems_by_case)]
    for name, problems in problems_by_case.items():
        if selection == name or selection.startswith(f"{name}/"):
            raise BadInput("\n".join(map(str, problems)))
        print_warnings([] if selection else [f"skipped {name}: {problem}" for problem in problems])
    return cases


def _print_results(rows: list[Row], as_json: bool) -> None:
    from kubesim.report import Section
    from kubesim.report.units import format_count

    gates = sorted({gate for row in rows for gate in row["ignored_feature_gates"]})
    if gates and not as_json:
        print_warnings([f"these feature gates keep their defaults: {', '.join(gates)}"])
    print_warnings(list(dict.fromkeys(warning for row in rows for warning in row.get("warnings", ()))))
    if as_json:
        print_json(rows)
    else:
        summary = f"Scheduled {sum(row['scheduled'] for row in rows):,} Pods in {format_count(len(rows), 'workload')}."
        summary += f" Kubernetes {rows[0]['kubernetes_version']}."
        sections = [Section("", COLUMNS, list(map(_table_cells, rows)))]
        if plugin_cells := [cells for row in rows for cells in _plugin_cells(row)]:
            sections.append(Section("", PLUGIN_COLUMNS, plugin_cells))
        print_report(summary, sections)
    problems = [f"{row['workload']}: {problem}" for row in rows for problem in row["problems"]]
    if problems:
        raise click.ClickException("\n".join(problems))


def _measure_in_subprocess(case: Any, workload: Any, path: str | None, is_cpu: bool, release: "Release", **numbers: float) -> Row:
    """Run one workload in a new process, to measure its memory alone. If it cannot run, warn and return an empty result.

    ``numbers`` has the values of ``--scale``, ``--batch`` and ``--seed``.
    """
    name = f"{case.name}/{workload.name}"
    options = [f"--{option}={value}" for option, value in {**numbers, "file": path}.items() if value is not None]
    options.append(f"--kubernetes-version={release.git_version}")
    options += [f"--feature-gates={gate}={is_on}" for gate, is_on in release.gates]
    as_typed = click.get_current_context().meta.get("cluster", {})
    options += [f"--plugin={spec}" for spec in as_typed.get("plugins", ())]
    options += [f"--score={spec}" for spec in as_typed.get("score", ())]
    if "scheduler_config" in as_typed:
        options.append(f"--scheduler-config={as_typed['scheduler_config']}")
    if is_cpu:
        options.append("--cpu")
    command = [sys.executable, "-m", "kubesim", "bench", "scheduling", "--json", *options, "--", name]
    completed = subprocess.run(command, capture_output=True, text=True, check=False)
    if completed.returncode == BadInput.exit_code:
        print_warnings([f"skipped {completed.stderr.removeprefix('kubesim: ').strip()}"])
        return {}
    if not completed.stdout:
        click.echo(completed.stderr or f"kubesim: {name}: the process ended with status {completed.returncode}\n", err=True, nl=False)
        raise click.exceptions.Exit(max(completed.returncode, 1))
    row: Row = json.loads(completed.stdout)[0]
    return row


def _measure(case: Any, workload: Any, given: dict[str, Any], scale: float, batch: int, seed: int, is_cpu: bool, release: "Release") -> Row:
    """Run one workload of a test case in this process, and return its measurements. ``given`` is the result of ``cluster_arguments``."""
    from kubesim.scheduler import SchedulerConfig
    from kubesim.workload.scheduler_perf.run import FEATURE_GATES, run

    plugins = given.get("scheduler_plugins", ())
    transport = given.get("extender_transport")
    score = given.get("score")
    if "scheduler_config" in given:
        case = replace(case, scheduler_config_path=None)
    gc.disable()  # a garbage collection would scan the whole cluster and free nothing
    clock_ns = time.process_time_ns if is_cpu else time.perf_counter_ns
    try:
        config = replace(given.get("scheduler_config") or SchedulerConfig(), batch_max=batch, release=release)
        outcome = run(case, workload, clock_ns, seed=seed, scale=scale, config=config, plugins=plugins, transport=transport, score=score)
    except ValueError as error:
        raise BadInput(str(error)) from error
    finally:
        gc.enable()
    of_plugins = {"plugins": {name: asdict(work) for name, work in outcome.plugins.items()}, "warnings": outcome.warnings}
    return {
        "workload": outcome.name,
        "nodes": outcome.node_count,
        "pods": outcome.pod_count,
        "scheduled": outcome.scheduled_count,
        "unschedulable": outcome.unschedulable_count,
        "victims": outcome.victim_count,
        "seconds": outcome.duration_ns / 1e9,
        "clock": "cpu" if is_cpu else "wall",
        "pods_per_second": outcome.pods_per_second,
        "pods_per_second_with_api": outcome.pod_count / max(outcome.total_ns, 1) * 1e9,
        "microseconds_per_pod": outcome.duration_ns / max(outcome.pod_count, 1) / 1e3,
        "latency_microseconds": {name: latency_ns / 1e3 for name, latency_ns in outcome.percentiles().items()},
        "threshold": workload.threshold,  # the file's throughput threshold, which is reported but not enforced
        "upstream": dict(workload.upstream),  # reference figures from upstream, also not enforced
        "peak_memory_bytes": peak_memory_bytes(),
        "digest": outcome.digest,
        "seed": seed,
        "kubernetes_version": release.version,
        "scale": scale,
        "ignored_feature_gates": [gate for gate in workload.feature_gates if gate not in FEATURE_GATES],
        "problems": outcome.problems,
        **(of_plugins if plugins or score or outcome.warnings else {}),
    }


def _plugin_cells(row: Row) -> list[tuple[str, str, str]]:
    from kubesim.scheduler import PluginWork

    return [(row["workload"], name, str(PluginWork(**work))) for name, work in row.get("plugins", {}).items()]


def _table_cells(row: Row) -> tuple[Any, ...]:
    rate, latency = row["pods_per_second"], row["latency_microseconds"]
    return (
        row["workload"],
        f"{row['nodes']:,}",
        f"{row['pods']:,}",
        f"{rate:,.0f}",
        f"{row['microseconds_per_pod']:.1f}",
        f"{row['pods_per_second_with_api']:,.0f}",
        latency.get("p50", 0),
        latency.get("p99", 0),
        f"{row['peak_memory_bytes'] / 1e6:,.0f}",
        row["digest"][:8],
    )
