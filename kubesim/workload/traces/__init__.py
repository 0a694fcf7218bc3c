"""Traces of jobs: their formats, and the columns that they are read into."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, "kubesim.workload.traces.reading")
