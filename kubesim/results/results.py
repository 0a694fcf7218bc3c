"""``Results``: the tables and metrics of one run."""

import gzip
import zlib
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import orjson

from kubesim.report import Report, Section
from kubesim.results import folder as folders
from kubesim.results import sections
from kubesim.results.table import Table

KIND = "run"
DATA = "tables.json.gz"  # what ``load`` reads: exact types, and unharmed when a spreadsheet saves over the CSV files


@dataclass(frozen=True, repr=False)
class Results:
    """What happened in a run. Times are virtual seconds since its start. In a notebook it displays as its report.

    Attributes:
        pods: A row per Pod, deleted ones included.
        nodes: A row per node, removed ones included.
        series: A row per instant at which allocation, the queue or the nodes changed.
        faults: A row per injected fault.
        metrics: Waits, makespan, utilisation, fragmentation, preemptions and cost.
        warnings: What was assumed or ignored in the input.
    """

    pods: Table
    nodes: Table
    series: Table
    faults: Table
    metrics: dict[str, Any]
    warnings: list[str]

    @property
    def tables(self) -> dict[str, Table]:
        """The four tables by name."""
        return {"pods": self.pods, "nodes": self.nodes, "series": self.series, "faults": self.faults}

    def to_pandas(self) -> dict[str, Any]:
        """Return a DataFrame for each table, by name. Needs the ``tables`` extra."""
        return {name: table.to_pandas() for name, table in self.tables.items()}

    def save(self, folder: str | Path, table_format: str = "csv") -> None:
        """Write the tables, as "csv" or "parquet", and the metrics. Raises ValueError unless the folder is new or empty."""
        folders.check_format(table_format)
        folders.create(Path(folder), KIND, metrics=self.metrics, warnings=self.warnings)
        data = orjson.dumps({name: table.columns for name, table in self.tables.items()})
        Path(folder, DATA).write_bytes(gzip.compress(data, compresslevel=1, mtime=0))
        folders.write_tables(Path(folder), self.tables, table_format)

    @classmethod
    def load(cls, folder: str | Path) -> Self:
        """Read what ``save`` or ``--output`` wrote, in this or an earlier release. Raises ValueError for any other folder."""
        manifest, path = folders.read_manifest(Path(folder), KIND), Path(folder, DATA)
        try:
            tables = {name: Table(columns) for name, columns in orjson.loads(gzip.decompress(path.read_bytes())).items()}
            return cls(**tables, metrics=manifest["metrics"], warnings=manifest["warnings"])
        except (OSError, EOFError, ValueError, KeyError, zlib.error) as error:
            raise ValueError(f"{path} is missing or damaged: {error}") from error

    def answer(self) -> str:
        """Return the outcome in a few sentences."""
        return sections.answer(self.pods, self.nodes, self.metrics)

    def sections(self) -> list[Section]:
        """Return the report's charts and tables, for use in another ``Report``."""
        return [
            sections.over_time(self.series, self.faults),
            *sections.waits(self.pods),
            *sections.node_map(self.nodes, self.series),
            sections.causes(self.pods, self.metrics["duration_seconds"]),
            Section("All metrics", ("metric", "value"), sections.figures(self.metrics, self.metrics), collapsed=True),
        ]

    def report(self, title: str = "kubesim run") -> Report:
        """Return the report; ``results.report().write("report.html")`` saves it."""
        verdict = "bad" if sections.unready_count(self.pods) or self.metrics["pods_unscheduled"] or self.metrics["pods_failed"] else "good"
        return Report(title, self.answer(), verdict, sections.headline(self.metrics, self.series), self.sections(), self.warnings)

    def __repr__(self) -> str:
        return f"<Results: {self.answer()}>"

    def _repr_html_(self) -> str:
        return self.report()._repr_html_()
