"""Run the workload files of scheduler_perf, upstream's scheduler benchmark, against kubesim's apiserver and scheduler."""

from kubesim.workload.scheduler_perf.cases import Case, Workload, bundled_files, read_cases
from kubesim.workload.scheduler_perf.run import Outcome, run

__all__ = ["Case", "Outcome", "Workload", "bundled_files", "read_cases", "run"]
