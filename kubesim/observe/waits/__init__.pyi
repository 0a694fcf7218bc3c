"""The exports of ``kubesim.observe.waits``. ``kubesim/_lazy.py`` imports each at its first use."""

from kubesim.observe.waits.listing import endpoint_counts as endpoint_counts
from kubesim.observe.waits.listing import pod_cause as pod_cause
from kubesim.observe.waits.listing import pod_waits_for as pod_waits_for
from kubesim.observe.waits.listing import waits as waits
from kubesim.observe.waits.pods import failure_causes as failure_causes
from kubesim.observe.waits.pods import pod_reason as pod_reason
from kubesim.observe.waits.wait import Lister as Lister
from kubesim.observe.waits.wait import Wait as Wait
from kubesim.observe.waits.wait import name_of as name_of
