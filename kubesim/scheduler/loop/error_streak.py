"""Notice when the scheduler keeps failing with errors, so that a simulation can stop rather than run forever.

An attempt normally ends with a node or a rejection. If a plugin or an extender fails instead, the Pod is retried after each back-off,
as in kube-scheduler. If the error never clears, the simulation never becomes idle.

A *streak* is the errors since any Pod was last bound. It counts as endless once it has ``ERRORS_MAX`` errors, and either has lasted for
``STREAK_NS_MAX`` of virtual time, or comes from a misconfigured scheduler profile. The replay of a trace (studies/replay/player.py)
then stops, and names the error. If the error may come from a user's plugin or an extender's binding, it warns and runs on.
"""

from collections.abc import Callable

from kubesim._core.scheduler.outcomes import Outcomes
from kubesim._core.scheduler.waiting import GONE, QueuedPod
from kubesim.errors import CodedText
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import HOUR
from kubesim.scheduler.framework.missing_state import MissingState
from kubesim.scheduler.runtime.framework import Framework

SCHEDULER_ERROR = "scheduler-error"  # the code of the warning
ERRORS_MAX = 3000
STREAK_NS_MAX = HOUR


class ErrorStreak:
    """The errors since a Pod was last bound. ``kernel`` has the clock, and ``outcomes`` counts the bound Pods.

    Attributes:
        count (int): The number of errors.
        is_from_profile (bool): Whether the last one arose because the profile enables a plugin's Filter or Score without its PreFilter or
            PreScore. No retry can fix that.
        may_clear (bool): Whether the last one may have come from a user's plugin or an extender's binding, which could recover.
        on_endless (Callable | None): Called after each error once the streak counts as endless.
    """

    def __init__(self, kernel: Kernel, outcomes: Outcomes) -> None:
        self._kernel = kernel
        self._outcomes = outcomes
        self._scheduled_count = -1  # how many Pods had been bound when the streak began; -1 before the first error
        self._start_ns = 0  # the time of its first error
        self._last_pod: QueuedPod | None = None
        self._last_message = ""
        self.count = 0
        self.is_from_profile = False
        self.may_clear = False
        self.on_endless: Callable[[], object] | None = None

    @property
    def has_many_errors(self) -> bool:
        """Whether the streak has enough errors to count as endless, once it has also lasted long enough."""
        return self.count >= ERRORS_MAX

    def add(self, queued: QueuedPod, message: str, framework: Framework) -> None:
        """Count one error of a Pod. ``framework`` has the plugins of its profile."""
        if self._scheduled_count != self._outcomes.scheduled_count:
            # This is the first error since a Pod was bound, so a new streak begins.
            self._scheduled_count = self._outcomes.scheduled_count
            self._start_ns = self._kernel.now_ns
            self.count = 0
        self.count += 1
        self._last_pod = queued
        self._last_message = message
        # ``MissingState`` takes the place of a plugin whose PreFilter or PreScore is disabled, and fails with upstream's error.
        stand_ins = (plugin for plugin in (*framework.filter, *framework.score) if isinstance(plugin, MissingState))
        self.is_from_profile = any(f'"{plugin.name}"' in message for plugin in stand_ins)  # an error quotes its plugin's name
        is_extender_down = any(extender.filter_error == message for extender in framework.extenders)
        self.may_clear = framework.user_code.may_run and not self.is_from_profile and not is_extender_down
        is_lasting = self.is_from_profile or self._kernel.now_ns - self._start_ns >= STREAK_NS_MAX
        if self.on_endless is not None and self.has_many_errors and is_lasting:
            self.on_endless()

    def warnings(self) -> list[str]:
        """Return a warning about the last error, if the profile has caused it or its Pod is still pending."""
        if self._last_pod is None:
            return []
        text = f"the scheduler failed with an error for Pod {self._last_pod.info.key}: {self._last_message}"
        if self.is_from_profile:
            return [CodedText(SCHEDULER_ERROR, f"{text}; enable the plugin at preFilter and preScore too, or disable it at multiPoint")]
        has_left_queue = self._last_pod.place == GONE
        return [] if has_left_queue else [CodedText(SCHEDULER_ERROR, text)]
