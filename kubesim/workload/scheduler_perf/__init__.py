"""scheduler_perf workloads: read a file of test cases, and run one against an apiserver and a scheduler."""

from kubesim.workload.scheduler_perf.cases import Case, Workload, read_cases, shipped
from kubesim.workload.scheduler_perf.run import Outcome, run

__all__ = ["Case", "Outcome", "Workload", "read_cases", "run", "shipped"]
