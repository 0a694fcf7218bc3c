"""Run the benchmarks of single components at full size and print a table: ``python -m bench.components [PYTEST ARGUMENTS]``."""

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from bench.figures import ROOT, figure, markdown


def main(arguments: Sequence[str]) -> int:
    """Measure and print; the status is pytest's."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "benchmarks.json"
        command = [sys.executable, "-m", "pytest", "bench", "--size", "full", "--benchmark-enable", "--benchmark-only"]
        status = subprocess.run([*command, f"--benchmark-json={path}", *arguments], cwd=ROOT, check=False).returncode
        if not path.exists() or not path.stat().st_size:
            return status or 1
        benchmarks = [each for each in json.loads(path.read_text(encoding="utf-8"))["benchmarks"] if "room" in each["extra_info"]]
    rows = [(each["extra_info"]["room"], each["extra_info"]["operation"], ", ".join(_figures(each))) for each in benchmarks]
    print(markdown(("component", "operation", "result"), rows))
    return status


def _figures(benchmark: dict[str, Any]) -> Iterator[str]:
    info = benchmark["extra_info"]
    seconds = info.get("seconds", info.get("wall_seconds"))
    if seconds is not None:
        yield f"{seconds:.2f} s"
    if "count" in info:
        yield f"{figure(info['count'] / (seconds or benchmark['stats']['median']))} {info['unit']}/s"
    if "peak_memory_bytes" in info:
        yield f"{info['peak_memory_bytes'] / 1e6:,.0f} MB"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
