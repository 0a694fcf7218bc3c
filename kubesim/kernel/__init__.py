"""The discrete-event simulation kernel, which is independent of Kubernetes.

It provides virtual time, the event queue, named streams of seeded random numbers, a simulated network, and ``Trace``, a hash of a run's
history that shows whether two runs were identical.
"""

from kubesim._core.kernel.trace import Trace
from kubesim.kernel.loop import PRIORITY_BACKGROUND, PRIORITY_EARLY, PRIORITY_LATE, PRIORITY_NORMAL, Kernel
from kubesim.kernel.network import LinkProfile, Network
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import (
    DAY,
    EPOCH_NS,
    HOUR,
    MICROSECOND,
    MILLISECOND,
    MINUTE,
    SECOND,
    format_duration,
    format_micro_time,
    format_time,
    parse_duration,
    parse_time,
)
from kubesim.kernel.wake import Wakeup

__all__ = [
    "DAY",
    "EPOCH_NS",
    "HOUR",
    "MICROSECOND",
    "MILLISECOND",
    "MINUTE",
    "PRIORITY_BACKGROUND",
    "PRIORITY_EARLY",
    "PRIORITY_LATE",
    "PRIORITY_NORMAL",
    "SECOND",
    "Kernel",
    "LinkProfile",
    "Network",
    "Stream",
    "Trace",
    "Wakeup",
    "format_duration",
    "format_micro_time",
    "format_time",
    "parse_duration",
    "parse_time",
]
