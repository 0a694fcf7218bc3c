"""The exports of ``kubesim.kernel``. ``kubesim/_lazy.py`` imports each at its first use."""

from kubesim._core.kernel.trace import Trace as Trace
from kubesim.kernel.loop import PRIORITY_BACKGROUND as PRIORITY_BACKGROUND
from kubesim.kernel.loop import PRIORITY_EARLY as PRIORITY_EARLY
from kubesim.kernel.loop import PRIORITY_LATE as PRIORITY_LATE
from kubesim.kernel.loop import PRIORITY_NORMAL as PRIORITY_NORMAL
from kubesim.kernel.loop import Kernel as Kernel
from kubesim.kernel.network import LinkProfile as LinkProfile
from kubesim.kernel.network import Network as Network
from kubesim.kernel.rng import Stream as Stream
from kubesim.kernel.time import DAY as DAY
from kubesim.kernel.time import EPOCH_NS as EPOCH_NS
from kubesim.kernel.time import HOUR as HOUR
from kubesim.kernel.time import MICROSECOND as MICROSECOND
from kubesim.kernel.time import MILLISECOND as MILLISECOND
from kubesim.kernel.time import MINUTE as MINUTE
from kubesim.kernel.time import SECOND as SECOND
from kubesim.kernel.time import format_duration as format_duration
from kubesim.kernel.time import format_micro_time as format_micro_time
from kubesim.kernel.time import format_time as format_time
from kubesim.kernel.time import parse_duration as parse_duration
from kubesim.kernel.time import parse_time as parse_time
from kubesim.kernel.wake import Wakeup as Wakeup
