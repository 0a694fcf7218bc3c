"""What a comparison says about the input of its runs: how the trace was read, whether seeds vary its jobs, and which nodes were used."""

from typing import TYPE_CHECKING, Any

from kubesim._base.spelling import spell_option
from kubesim.results import Results, Table
from kubesim.results.accounting import READ, accounting, input_summary, totals_row
from kubesim.studies.compare.custom_metrics import RUN_INPUT
from kubesim.studies.sampling_note import peak_node_count, sampling_note
from kubesim.workload.traces.description import Reading

if TYPE_CHECKING:
    from kubesim.studies.compare.preparation import Variant

SAME_JOBS = (
    "Every seed replayed the same jobs, so this holds for these jobs only. To test it on others, let each seed draw a part of the trace: "
    f"{spell_option('--slice')}, with a length such as 1d or 100jobs."
)


def trace_input(variant: "Variant") -> dict[str, Any]:
    """Return what all runs of a variant save about its whole trace. If each seed selects jobs, the note has the rows that none gets."""
    trace = variant.workload.trace
    selects_jobs = variant.workload.saturate is not None or bool(variant.slice_share())
    return {
        "accounting": [] if trace is None else [totals_row(READ, trace.read or trace.work().totals(""))],
        "draws_jobs": variant.is_drawn or selects_jobs,
        "rows_note": input_summary(accounting(trace, trace.job_count), verb="Kept") if trace is not None and selects_jobs else None,
    }


def run_input(variant: "Variant", results: Results) -> dict[str, Any]:
    """Return what a run saves about its input."""
    rows_note = variant.trace_input["rows_note"]
    return {
        "reading": results.reading and results.reading.to_dict(),
        **variant.trace_input,
        "rows_note": input_summary(results.accounting) if rows_note is None else rows_note,
        "nodes_note": variant.nodes_note,
        "sampling": _sampling(variant, results),
        "assumes": _assumptions(variant),
    }


def _sampling(variant: "Variant", results: Results) -> str:
    note = sampling_note(variant.config, peak_node_count(results))
    if note and variant.samples_like:
        sample = f"The scheduler scored only a sample of the nodes here too, because the configuration of {variant.samples_like} does"
        return f"{sample}; outside this comparison it scores all, as with percentageOfNodesToScore: 100."
    return note


def _assumptions(variant: "Variant") -> str:
    workload = variant.workload
    if workload.manifest is None:
        return ""
    from kubesim.cluster.install import assumptions  # a comparison of traces imports no cluster

    about_nodes = [] if variant.config.snapshot else assumptions.about_new_nodes(variant.config.nodes, workload.manifest)
    return assumptions.as_sentence([*workload.chart_assumptions, *about_nodes])


class Inputs:
    """The inputs of all runs. A run that has failed, or is of an earlier release, has saved none.

    Attributes:
        reading: How the trace of the first run was read, or None.
        accounting: The totals of that trace.
        has_same_jobs: Whether a trace was replayed, and no seed has varied its jobs.
        nodes_notes: A sentence, without its full stop, for each variant whose nodes replace those of a dump.
        rows_notes: The distinct sentences on the rows of the trace that were left out.
        sampling_notes: The distinct sentences on whether the scheduler has scored all nodes.
        assumptions: The distinct sentences on what the variants assume about their nodes and charts.
    """

    def __init__(self, runs: Table) -> None:
        by_variant = {run["variant"]: run[RUN_INPUT] for run in runs if run.get(RUN_INPUT)}
        first: dict[str, Any] = next(iter(by_variant.values()), {})
        self.reading = Reading.from_dict(first["reading"]) if first.get("reading") else None
        self.accounting = Table.from_rows(first.get("accounting", ()))
        self.has_same_jobs = bool(len(self.accounting)) and not first["draws_jobs"]
        self.nodes_notes = [f"{name}: {each['nodes_note']}" for name, each in by_variant.items() if each["nodes_note"]]
        self.rows_notes = _distinct_notes(by_variant, "rows_note")
        self.sampling_notes = _distinct_notes(by_variant, "sampling")
        self.assumptions = list(dict.fromkeys(each["assumes"] for each in by_variant.values() if each.get("assumes")))


def _distinct_notes(input_by_variant: dict[str, Any], key: str) -> list[str]:
    """Return each note once. One that concerns only some variants begins with their names."""
    names_by_note: dict[str, list[str]] = {}
    for name, saved in input_by_variant.items():
        if note := saved.get(key):
            names_by_note.setdefault(note, []).append(name)
    return [note if len(names) == len(input_by_variant) else f"{', '.join(names)}: {note}" for note, names in names_by_note.items()]
