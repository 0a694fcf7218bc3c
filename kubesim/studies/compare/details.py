"""The part of a comparison's report that shows one run of each variant, that with the first seed: charts, and why Pods wait.

A worker extracts the *details* of such a run with ``details_of``, and they are saved. ``detail_sections`` draws those of all variants.
"""

from collections.abc import Mapping
from typing import Any

from kubesim.report import Chart, Section
from kubesim.report.charts import downsample, time_chart
from kubesim.report.heat_map import heat_map
from kubesim.results import Results, sections, service_sections

Details = Mapping[str, Mapping[str, Any]]  # by variant
CHARTS_MAX = 4  # limits both the heat maps of nodes and the charts of ready Pods
CAUSES_MAX = 8  # rows per variant in the table "Why Pods wait"


def details_of(results: Results) -> dict[str, Any]:
    """Return the data for the charts of one run. It is saved in the output folder, so its keys are part of the output format."""
    series = results.series
    return {
        "resources": sections.by_scarcity(series),
        # "stranded" resources are free, but the workload's Pods cannot use them because they do not fit on the node.
        **{part: sections.percent_lines(series, part) for part in ("allocated", "stranded")},
        **{column: downsample(series.array("time"), series.array(column)) for column in ("pending_pods", "nodes_in_use")},
        "faults": sections.fault_spans(results.faults),
        "waits": sections.wait_counts(results.pods),
        "nodes": sections.node_tiles(results.nodes, series),
        "causes": sections.causes(results.pods, series.array("time")[-1]).rows[:CAUSES_MAX],
        **_service_details(results),
    }


def _service_details(results: Results) -> dict[str, Any]:
    """Return the number of ready Pods over time for a few Services and workloads. Those with a simulated load (demand) come first."""
    if not results.lead():  # the summary's opening about Services, which exists only with a demand or faults
        return {}
    rows = sorted(results.services, key=lambda row: row["unserved_demand"] is None)[:CHARTS_MAX]
    ready = {service_sections.name_of(row): service_sections.lines(results.replicas, row, "ready")["ready"] for row in rows}
    return {"ready": ready} if ready else {}


def detail_sections(details: Details, seed: int) -> list[Section]:
    """Return the charts and the causes of waiting. ``details`` maps each variant to the ``details_of`` its run with ``seed``."""
    if not details:
        return []
    heat_maps = [heat_map(name, **each["nodes"]) for name, each in list(details.items())[:CHARTS_MAX] if each["nodes"]["names"]]
    causes = [(name, *row) for name, each in details.items() for row in each["causes"]]
    return [
        *_ready_over_time(details, seed),
        _over_time(details, seed),
        sections.wait_section("Pods by time until scheduled", {name: each["waits"] for name, each in details.items()}),
        Section("Nodes by zone and pool", text="The allocated share of each node.", charts=heat_maps),
        Section("Why Pods wait", ("variant", *sections.CAUSE_COLUMNS), causes, "" if causes else "No Pod had to wait."),
    ]


def _ready_over_time(details: Details, seed: int) -> list[Section]:
    """Return a chart of the ready Pods of each Service or workload, with a line per variant."""
    first = next(iter(details.values()))
    charts = []
    for name in first.get("ready", ()):
        lines = {variant: each["ready"][name] for variant, each in details.items() if name in each.get("ready", ())}
        charts.append(time_chart(f"{name}: ready Pods", lines, spans=first["faults"], y_title="Pods (count)"))
    return [Section("Services and workloads", text=f"The runs with seed {seed}.", charts=charts)] if charts else []


def _over_time(details: Details, seed: int) -> Section:
    """Return four charts with a line per variant: the allocated share, the Pods in the queue, the stranded share, the nodes in use."""
    first = next(iter(details.values()))
    resource = first["resources"][0]  # the scarcest

    def share_chart(measure: str) -> Chart:
        zero_line = [[0], [0]]  # a line is [times, values]
        lines = {name: each[measure].get(resource, zero_line) for name, each in details.items()}
        return time_chart(f"{measure.capitalize()} {resource}", lines, suffix=" %", spans=first["faults"])

    def count_chart(column: str, title: str, unit: str) -> Chart:
        lines = {name: each[column] for name, each in details.items()}
        return time_chart(title, lines, spans=first["faults"], y_title=f"{unit} (count)")

    charts = [
        share_chart("allocated"),
        count_chart("pending_pods", "Pods in the queue", "Pods"),
        share_chart("stranded"),
        count_chart("nodes_in_use", "Nodes in use", "Nodes"),
    ]
    return Section("Allocation and queue over time", text=f"From here on, the report shows the runs with seed {seed}.", charts=charts)
