"""The simulation kernel: virtual time, the event queue, named random streams, a network and a digest. It knows nothing of Kubernetes."""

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
