"""A cluster's summary as a report, for the terminal, Markdown, HTML and notebooks."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from kubesim.observe.flow import Flow, Step, flow_section
from kubesim.report import Report, Section
from kubesim.report.units import counted, duration
from kubesim.types import Object

LISTED_MAX = 10  # a longer list shows only its unhealthy entries
RATE_PODS_MIN = 1000  # with fewer Pods, a rate would measure Python's start-up
LATENCIES = {"create_to_scheduled": "bound to a node", "create_to_running": "Running"}


def summary_report(result: Object, flow: Flow | None = None, title: str = "kubesim run") -> Report:
    """Return the report of ``Cluster.summary()``, with wall time and memory if it has them, and with the steps of a flow."""
    waits = [(each["object"], each["count"], each["waits_for"]) for each in result["waits"]]
    sections = [
        Section("Not running, and why", ("object", "count", "waits for"), waits),
        *([flow.section()] if flow else []),
        *_workloads(result),
        _latencies(result),
        Section("Run", ("", ""), list(_facts(result))),
        *_writes(result),
    ]
    is_well = not waits and result["pods"]["phases"].keys() <= {"Running", "Succeeded"}
    return Report(title, _answer(result), "good" if is_well else "bad", sections=[each for each in sections if each.rows])


def with_results(summary: Report, results: Report) -> Report:
    """Add the figures, charts and warnings of ``Results.report``, which also knows of Pods that are gone."""
    by_heading = {section.heading: section for section in (*summary.sections, *results.sections)}  # those of the results have charts
    sections = sorted(by_heading.values(), key=lambda section: (section.collapsed, section.heading == "Run"))
    verdict = "bad" if results.verdict == "bad" else summary.verdict
    return replace(results, title=summary.title, answer=summary.answer, verdict=verdict, sections=sections)


def render(result: Object, form: str, steps: Sequence[Step] = ()) -> str:
    """Return the report of a summary as "html" or "md"."""
    report = summary_report(result)
    return replace(report, sections=[*report.sections, *([flow_section(steps)] if steps else [])]).render(form)


def _answer(result: Object) -> str:
    count, phases, nodes = result["pods"]["count"], result["pods"]["phases"], counted(result["nodes"]["count"], "node")
    if down := result["nodes"]["count"] - result["nodes"]["ready"]:
        nodes += f" ({down:,} not ready)"
    if not count:
        state = f"There are no Pods on the {nodes}."
    elif phases.keys() == {"Running"}:
        state = f"{'All ' * (count > 2)}{counted(count, 'Pod')} {'is' if count == 1 else 'are'} Running in a cluster of {nodes}."
    else:
        state = f"{counted(count, 'Pod')} in a cluster of {nodes}: {', '.join(f'{n:,} {phase}' for phase, n in phases.items())}."
    if waiting := list(dict.fromkeys(each["object"] for each in result["waits"])):
        state += f" {waiting[0]}{f' and {len(waiting) - 1:,} more wait' if waiting[1:] else ' waits'}."
    span = f"{duration(result['virtual_seconds'])} of virtual time"
    cost = f"; simulating that took {duration(result['wall_seconds'])}" if "wall_seconds" in result else ""
    return f"{state}\nThe cluster was {'idle' if result['converged'] else 'still busy'} after {span}{cost}."


def _workloads(result: Object) -> Iterator[Section]:
    deployments = [(_place(each), each["available"], each["replicas"]) for each in result["deployments"]]
    lacking = [row for row in deployments if row[1] < row[2]]
    yield _listed("Deployments", ("name", "available", "replicas"), deployments, lacking, "have all their replicas available")
    services = [(name, each["endpoints"]) for each in result["services"] if (name := _place(each)) != "default/kubernetes"]
    yield _listed("Services", ("name", "endpoints"), services, [row for row in services if not row[1]], "have endpoints")


def _listed(heading: str, columns: Sequence[str], rows: Sequence[Any], wrong: Sequence[Any], healthy: str) -> Section:
    if len(rows) <= LISTED_MAX or len(wrong) == len(rows):
        return Section(heading, columns, rows)
    if not wrong:
        return Section(heading, ("",), [(f"All {len(rows):,} {healthy}.",)])
    return Section(heading, columns, wrong, f"The other {len(rows) - len(wrong):,} {healthy}.")


def _latencies(result: Object) -> Section:
    rows = [
        (label, each["count"], *(f"{each[key]:,.3f}" for key in ("p50_seconds", "p99_seconds", "max_seconds")))
        for name, label in LATENCIES.items()
        if (each := result["latencies"][name])["count"]
    ]
    return Section("Pod start-up, in virtual seconds", ("from created to", "Pods", "median", "99th percentile", "longest"), rows)


def _facts(result: Object) -> Iterator[tuple[str, str]]:
    placed, events = result["pods"]["placements"], sum(result["writes"].get("events", {}).values())
    yield "nodes", f"{result['nodes']['ready']:,} of {result['nodes']['count']:,} ready, {placed['nodes_used']:,} with Pods"
    yield "Pods per node", f"{placed['pods_per_node_min']} to {placed['pods_per_node_max']}"
    yield "API writes", f"{result['write_count']:,}, of which {events:,} record Events"
    if result.get("faults"):
        yield "faults", ", ".join(f"{count:,} {kind}" for kind, count in result["faults"].items())
    if "wall_seconds" in result:
        if result["latencies"]["create_to_running"]["count"] >= RATE_PODS_MIN:
            yield "speed", f"{result['pods_per_second']:,.0f} Pods started per second of real time"
        yield "peak memory", f"{result['peak_memory_bytes'] / 2**20:,.0f} MiB"
    yield "seed", str(result["seed"])
    yield "digest", f"{result['digest']} (equal runs have equal digests)"


def _writes(result: Object) -> Iterator[Section]:
    writes: Counter[str] = Counter()
    for name, count in result["writes_by_component"].items():
        writes["kubelets" if name.startswith(("kubelet", "system:node:")) else name] += count
    yield Section("Writes by component", ("component", "writes"), list(writes.items()), collapsed=True)
    rows = [(resource, operation, count) for resource, row in result["writes"].items() for operation, count in row.items()]
    yield Section("Writes by resource", ("resource", "operation", "writes"), rows, collapsed=True)


def _place(row: Object) -> str:
    return f"{row['namespace']}/{row['name']}"
