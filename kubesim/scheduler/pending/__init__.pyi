"""The exports of ``kubesim.scheduler.pending``. ``kubesim/_lazy.py`` imports each at its first use."""

from kubesim.scheduler.pending.cause import AT_ANY_SIZE as AT_ANY_SIZE
from kubesim.scheduler.pending.cause import RESOURCES as RESOURCES
from kubesim.scheduler.pending.cause import UNAVAILABLE_MEANWHILE as UNAVAILABLE_MEANWHILE
from kubesim.scheduler.pending.cause import VOLUME_IN_USE as VOLUME_IN_USE
from kubesim.scheduler.pending.cause import PendingCause as PendingCause
from kubesim.scheduler.pending.cause import blocking_first as blocking_first
from kubesim.scheduler.pending.cause import describe as describe
from kubesim.scheduler.pending.cause import describe_changes as describe_changes
from kubesim.scheduler.pending.cause import describe_with_advice as describe_with_advice
from kubesim.scheduler.pending.cause import obstacle_key as obstacle_key
from kubesim.scheduler.pending.cause import strategy_hint as strategy_hint
from kubesim.scheduler.pending.cause import up_to_last_blocking as up_to_last_blocking
from kubesim.scheduler.pending.checks import diagnose as diagnose
from kubesim.scheduler.pending.origins import LIMIT_RANGER as LIMIT_RANGER
from kubesim.scheduler.pending.origins import PodSources as PodSources
from kubesim.scheduler.pending.origins import Rollout as Rollout
from kubesim.scheduler.pending.remaining import listed as listed
from kubesim.scheduler.pending.volume_matching import volume_mismatch as volume_mismatch
