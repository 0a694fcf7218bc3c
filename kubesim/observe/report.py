"""The tables of a cluster's summary, as sections of a report."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from kubesim.observe.flow import Step
from kubesim.observe.waits import Wait
from kubesim.report import Report, Section
from kubesim.types import Object

WAITS = "Not running, and why"
Table = tuple[str, Sequence[str], list[Sequence[str]]]  # heading, columns, rows


def _sections(result: Object, steps: Sequence[Step] = (), collapsed: bool = True) -> list[Section]:
    """Return the sections for ``Cluster.summary()``, with wall time and memory if it has them, and for the steps of a flow."""
    return [Section(*table, collapsed=collapsed and table[0] != WAITS) for table in _tables(result, steps)]


def with_summary(report: Report, result: Object, steps: Sequence[Step]) -> Report:
    """Return a run's report with the summary added, which also knows of workloads whose Pods were never created."""
    if result["waits"] and report.verdict == "good":
        report = replace(report, verdict="", answer=f"{report.answer} {Wait(**result['waits'][0])}.")
    return replace(report, sections=sorted([*report.sections, *_sections(result, steps)], key=lambda section: section.collapsed))


def render(result: Object, form: str, steps: Sequence[Step] = ()) -> str:
    """Return a report of the summary alone, as "html" or "md". ``Cluster.results().report()`` has charts."""
    return Report("kubesim run", f"Pods: {dict(_facts(result))['Pods']}.", sections=_sections(result, steps, False)).render(form)


def _tables(result: Object, steps: Sequence[Step]) -> Iterable[Table]:
    rows: list[Sequence[str]]
    yield "Run", ("", ""), [(name, text) for name, text in _facts(result)]
    yield "Latencies (virtual seconds)", ("", "Pods", "p50", "p99", "maximum"), [
        (name.replace("_", " "), *(_number(each[key]) for key in ("count", "p50_seconds", "p99_seconds", "max_seconds")))
        for name, each in result["latencies"].items()
    ]
    if result["waits"]:
        rows = [(each["object"], _number(each["count"]), each["waits_for"]) for each in result["waits"]]
        yield WAITS, ("object", "count", "waits for"), rows
    if result["deployments"]:
        rows = [(_place(each), _number(each["available"]), _number(each["replicas"])) for each in result["deployments"]]
        yield "Deployments", ("name", "available", "replicas"), rows
    if result["services"]:
        rows = [(_place(each), _number(each["endpoints"])) for each in result["services"]]
        yield "Services", ("name", "endpoints"), rows
    writes: Counter[str] = Counter()
    for name, count in result["writes_by_component"].items():
        writes["kubelets" if name.startswith(("kubelet", "system:node:")) else name] += count
    yield "Writes by component", ("component", "writes"), [(name, _number(count)) for name, count in writes.items()]
    yield "Writes by resource", ("resource", "operation", "writes"), [
        (resource, operation, _number(count)) for resource, row in result["writes"].items() for operation, count in row.items()
    ]
    if steps:
        rows = [(step.time, step.component, step.text, step.object, str(step.revision)) for step in steps]
        yield "The path of a Deployment", ("virtual time", "component", "step", "object", "resourceVersion"), rows


def _facts(result: Object) -> Iterable[tuple[str, str]]:
    pods, placed = result["pods"], result["pods"]["placements"]
    yield "nodes", f"{result['nodes']['count']:,}, {result['nodes']['ready']:,} ready"
    yield "Pods", ", ".join([f"{pods['count']:,} in all", *(f"{count:,} {phase}" for phase, count in pods["phases"].items())])
    yield "Pods a node", f"{placed['pods_per_node_min']} to {placed['pods_per_node_max']}, mean {placed['pods_per_node_mean']}"
    yield "virtual time", f"{result['virtual_seconds']:,.3f} s, {'converged' if result['converged'] else 'not converged'}"
    yield "writes, revision, events", f"{result['write_count']:,}, {result['revision']:,}, {result['events']:,}"
    if "wall_seconds" in result:
        yield "wall time", f"{result['wall_seconds']:,.2f} s, {result['pods_per_second']:,.0f} Pods/s"
        yield "peak memory", f"{result['peak_memory_bytes'] / 2**20:,.0f} MiB"
    yield "seed", str(result["seed"])
    yield "digest", result["digest"]


def _place(row: Object) -> str:
    return f"{row['namespace']}/{row['name']}"


def _number(value: Any) -> str:
    if value is None:
        return "none"
    return f"{value:,.3f}" if isinstance(value, float) else f"{value:,}"
