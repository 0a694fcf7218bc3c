"""Why a Pod got no node, in the form in which the scheduling loop acts on it."""

cimport cython


@cython.final
cdef class Failure:
    """The outcome of a cycle or a binding that failed. ``failure.pxd`` describes the fields."""

    def __init__(self, str message not None, tuple plugins not None, bint is_error=False, nominated=None, tuple victims=()):
        self.message, self.plugins, self.is_error, self.nominated, self.victims = message, plugins, is_error, nominated, victims

    @property
    def reason(self):
        """The reason of the Pod's PodScheduled condition."""
        return "SchedulerError" if self.is_error else "Unschedulable"

    def __repr__(self):
        return f"<Failure: {self.message}>"
