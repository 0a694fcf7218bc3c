"""Read traces: tables of recorded jobs with arrival times, durations and requests. ``reading.read_trace`` is the entry point."""

from functools import partial

from kubesim._moved import forward

# For compatibility, the public names of ``reading`` can also be imported from this package.
__getattr__ = partial(forward, "kubesim.workload.traces.reading")
