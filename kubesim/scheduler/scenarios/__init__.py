"""Run the scenarios of ``kubesim schedule``. A scenario describes a cluster and pending Pods, and its result lists every decision."""

from functools import partial

from kubesim._moved import forward
from kubesim.scheduler.scenarios.checks import ignored_fields
from kubesim.scheduler.scenarios.run import run_scenario

# For compatibility, the other public names of ``run`` can also be imported from this package.
__getattr__ = partial(forward, "kubesim.scheduler.scenarios.run")

__all__ = ["ignored_fields", "run_scenario"]
