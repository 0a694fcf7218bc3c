"""Replay a trace of jobs, either on the scheduler alone (direct mode) or in a whole simulated cluster (cluster mode).

Importing a name from this package imports it from the submodule ``run``, on first use.
"""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, "kubesim.studies.replay.run")
