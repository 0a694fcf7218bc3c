"""Replay a trace, directly on the scheduler or in a cluster."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, "kubesim.studies.replay.run")
