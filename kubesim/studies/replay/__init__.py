"""Replay a trace of jobs, either on the scheduler alone (direct mode) or in a whole simulated cluster (cluster mode)."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, "kubesim.studies.replay.run")
