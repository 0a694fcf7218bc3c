"""Turn the dict from ``Cluster.summary()`` into a ``Report``, which can be shown in a terminal or a notebook, or as Markdown or HTML."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from kubesim._base.spelling import spell_option
from kubesim.api.problems import merge_script_notices
from kubesim.observe.flow import Flow, Step, flow_section
from kubesim.observe.waits.pods import without_preemption
from kubesim.observe.waits.workloads import SHORTFALL
from kubesim.report import Report, Section
from kubesim.report.units import duration, format_count
from kubesim.scheduler.pending import PendingCause, describe_with_advice, obstacle_key
from kubesim.types import Object

TABLE_ROWS_MAX = 10  # a table of more Deployments or Services than this shows only the unhealthy ones
SPEED_REPORT_PODS_MIN = 1000  # with fewer Pods, the speed is not reported, because it would mostly measure Python's start-up
LATENCY_LABELS = {"create_to_scheduled": "bound to a node", "create_to_running": "Running"}


def summary_report(result: Object, flow: Flow | None = None, title: str = "kubesim run", placement: Section | None = None) -> Report:
    """Return a report of ``result``, the dict from ``Cluster.summary()``, including wall time and memory if it has them.

    ``flow`` adds a section with the steps by which one Deployment became running Pods, and ``placement`` shows the Pods of the nodes.
    """
    waits = [each for each in result["waits"] if not each.get("is_routine")]
    waits.sort(key=lambda each: "causes" not in each)  # a pending Pod is often why its claims and Services wait
    sections = [
        Section("Not running, and why", ("object", "count", "waits for"), _wait_rows(waits)),
        *([flow.section()] if flow else []),
        *([placement] if placement else []),
        *_workload_sections(result),
        _latency_section(result),
        Section("Run", ("", ""), list(_run_statistics(result))),
        *_write_sections(result),
    ]
    is_healthy = not waits and result["pods"]["phases"].keys() <= {"Running", "Succeeded"}
    return Report(title, _headline(result, waits), "good" if is_healthy else "bad", sections=[each for each in sections if each.rows])


def with_results(summary: Report, results: Report) -> Report:
    """Merge a summary report with the figures, charts and warnings of ``Results.report``, which also covers deleted Pods.

    A chart in which nothing changes is left out.
    """
    # Where both reports have a section, the one from the results wins, because it has charts.
    by_heading = {section.heading: section for section in (*summary.sections, *results.sections)}
    sections = []
    for section in by_heading.values():
        charts = [chart for chart in section.charts if not chart.is_constant]
        if charts or section.rows or not section.charts:
            sections.append(replace(section, charts=charts))
    # The picture of the nodes comes first, collapsed sections come last, and "Run" comes after the other open ones.
    sections.sort(key=lambda section: (not section.cards, section.collapsed, section.heading == "Run"))
    verdict = "bad" if results.verdict == "bad" else summary.verdict
    warnings = merge_script_notices(results.warnings)
    return replace(results, title=summary.title, answer=summary.answer, verdict=verdict, sections=sections, warnings=warnings)


def render(result: Object, form: str, steps: Sequence[Step] = ()) -> str:
    """Return the report of a summary as text in the format ``form``, "html" or "md". ``steps`` are those of a Deployment's ``Flow``."""
    report = summary_report(result)
    return replace(report, sections=[*report.sections, *([flow_section(steps)] if steps else [])]).render(form)


def _wait_rows(waits: Sequence[Object]) -> list[tuple[str, int, str]]:
    """Return a row for each wait. That a workload lacks Pods goes without saying once another row tells why."""
    explained = {each["object"] for each in waits if each.get("kind") != SHORTFALL}
    first_by_obstacle: dict[object, Object] = {}
    rows = []
    for wait in waits:
        text = wait["waits_for"]
        if "causes" in wait:
            text = without_preemption(text)
            causes = _causes(wait)
            first = first_by_obstacle.setdefault((text, obstacle_key(causes)), wait)
            if first is not wait:
                text = f"a node, for the same reason as {first['object']}"
            elif wait is not waits[0]:  # the headline has the first diagnosis
                text += f" {describe_with_advice(causes, 'The Pod')}"
        if wait.get("kind") != SHORTFALL or wait["object"] not in explained:
            rows.append((wait["object"], wait["count"], text))
    return rows


def _causes(wait: Object) -> list[PendingCause]:
    return [PendingCause(**each) for each in wait["causes"]]


def _headline(result: Object, waits: Sequence[Object]) -> str:
    """Return the report's opening sentences: the state of the Pods, the objects that wait, and how long the run took."""
    count, phases = result["pods"]["count"], result["pods"]["phases"]
    nodes = format_count(result["nodes"]["count"], "node")
    if down := result["nodes"]["count"] - result["nodes"]["ready"]:
        nodes += f" ({down:,} not ready)"
    if not count:
        state = f"There are no Pods on the {nodes}."
    elif phases.keys() == {"Running"}:
        prefix = "All " if count > 2 else ""
        state = f"{prefix}{format_count(count, 'Pod')} {'is' if count == 1 else 'are'} Running in a cluster of {nodes}."
    else:
        state = f"{format_count(count, 'Pod')} in a cluster of {nodes}: {', '.join(f'{n:,} {phase}' for phase, n in phases.items())}."
    if waiting := list(dict.fromkeys(each["object"] for each in waits)):
        if len(waiting) == 1:
            state += f" {waiting[0]} waits."
        else:
            state += f" {waiting[0]} and {len(waiting) - 1:,} more wait."
    if waits and "causes" in waits[0]:
        name = waits[0]["object"].rpartition("/")[2]
        has_other_obstacles = any("causes" in each and each["object"] == waits[0]["object"] for each in waits[1:])
        subject = f"One Pod of {name}" if has_other_obstacles else name
        state += f"\n{describe_with_advice(_causes(waits[0]), subject)}"
    span = f"{duration(result['virtual_seconds'])} of virtual time"
    cost = f"; simulating that took {duration(result['wall_seconds'])}" if "wall_seconds" in result else ""
    return f"{state}\nThe cluster was {'idle' if result['converged'] else 'still busy'} after {span}{cost}."


def _workload_sections(result: Object) -> Iterator[Section]:
    deployments = [(_qualified_name(each), each["available"], each["replicas"]) for each in result["deployments"]]
    degraded = [(name, available, replicas) for name, available, replicas in deployments if available < replicas]
    yield _health_section("Deployments", ("name", "available", "replicas"), deployments, degraded, "have all their replicas available")
    services = [(name, each["endpoints"]) for each in result["services"] if (name := _qualified_name(each)) != "default/kubernetes"]
    without_endpoints = [(name, endpoints) for name, endpoints in services if not endpoints]
    yield _health_section("Services", ("name", "endpoints"), services, without_endpoints, "have endpoints")


def _health_section(heading: str, columns: Sequence[str], rows: Sequence[Any], unhealthy: Sequence[Any], healthy_text: str) -> Section:
    """Return a table of all rows or, if there are many, of only the unhealthy rows with a count of the others."""
    if len(rows) <= TABLE_ROWS_MAX or len(unhealthy) == len(rows):
        return Section(heading, columns, rows)
    if not unhealthy:
        return Section(heading, ("",), [(f"All {len(rows):,} {healthy_text}.",)])
    return Section(heading, columns, unhealthy, f"The other {len(rows) - len(unhealthy):,} {healthy_text}.")


def _latency_section(result: Object) -> Section:
    rows = [
        (label, each["count"], *(f"{each[key]:,.3f}" for key in ("p50_seconds", "p99_seconds", "max_seconds")))
        for name, label in LATENCY_LABELS.items()
        if (each := result["latencies"][name])["count"]
    ]
    pending = result["pods"]["phases"].get("Pending")
    note = f"This leaves out the time that {format_count(pending, 'Pending Pod')} may still wait." if pending else ""
    return Section("Pod start-up, in virtual seconds", ("from created to", "Pods", "median", "99th percentile", "longest"), rows, note)


def _run_statistics(result: Object) -> Iterator[tuple[str, str]]:
    placed = result["pods"]["placements"]
    events = sum(result["writes"].get("events", {}).values())
    yield "nodes", f"{result['nodes']['ready']:,} of {result['nodes']['count']:,} ready, {placed['nodes_used']:,} with Pods"
    yield "Pods per node", f"{placed['pods_per_node_min']} to {placed['pods_per_node_max']}"
    yield "API writes", f"{result['write_count']:,}, of which {events:,} record Events"
    routine_kinds = Counter(each["object"].partition(" ")[0] for each in result["waits"] if each.get("is_routine"))
    if idle_count := routine_kinds["HorizontalPodAutoscaler"]:
        yield "autoscalers", f"{idle_count:,} without metrics, so the replicas stay as they are; see {spell_option('--demand')}"
    if result.get("faults"):
        yield "faults", ", ".join(f"{count:,} {kind}" for kind, count in result["faults"].items())
    if "wall_seconds" in result:
        if result["latencies"]["create_to_running"]["count"] >= SPEED_REPORT_PODS_MIN:
            yield "speed", f"{result['pods_per_second']:,.0f} Pods started per second of real time"
        yield "peak memory", f"{result['peak_memory_bytes'] / 2**20:,.0f} MiB"
    if "kubernetes_version" in result:
        yield "Kubernetes", result["kubernetes_version"]
    yield "seed", str(result["seed"])
    yield "digest", f"{result['digest']} (equal runs have equal digests)"


def _write_sections(result: Object) -> Iterator[Section]:
    writes: Counter[str] = Counter()
    for name, count in result["writes_by_component"].items():
        writes["kubelets" if name.startswith(("kubelet", "system:node:")) else name] += count
    yield Section("Writes by component", ("component", "writes"), list(writes.items()), collapsed=True)
    rows = [(resource, operation, count) for resource, row in result["writes"].items() for operation, count in row.items()]
    yield Section("Writes by resource", ("resource", "operation", "writes"), rows, collapsed=True)


def _qualified_name(row: Object) -> str:
    return f"{row['namespace']}/{row['name']}"
