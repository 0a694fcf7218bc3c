"""The result of a failed scheduling attempt. The scheduling loop uses it to requeue the Pod, update its status and preempt for it."""

cimport cython


@cython.final
cdef class Failure:
    """Why a scheduling cycle or a binding failed.

    Args:
        message: The message of the Pod's PodScheduled condition.
        plugins: The plugins that rejected the Pod, whose events trigger a retry. If empty, the Pod is retried after a back-off.
        is_error: Whether the attempt ended with an error, instead of finding the Pod unschedulable.
        nominated: The Pod's new nominated node. "" clears the nomination, and None leaves it unchanged.
        victims: The Pods to evict from the nominated node, the most important first.
    """

    def __init__(self, str message not None, tuple plugins not None, bint is_error=False, nominated=None, tuple victims=()):
        self.message, self.plugins, self.is_error, self.nominated, self.victims = message, plugins, is_error, nominated, victims

    @property
    def reason(self):
        """The reason of the Pod's PodScheduled condition."""
        return "SchedulerError" if self.is_error else "Unschedulable"

    def __repr__(self):
        return f"<Failure: {self.message}>"
