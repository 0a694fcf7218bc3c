"""What the users' filter plugins have answered in the scheduling attempt that is under way.

An attempt looks for a node, and if there is none, goes through the filters again to say why. A plugin that counts its calls or draws
random numbers must see only one of these passes, so the second gets the answers of the first.
"""

cimport cython
from libc.stdint cimport int64_t


cpdef bint is_users_plugin(plugin) except -1:
    """Return whether a plugin is a user's. Only those get ``checks``, which validate what their methods return."""
    return bool(plugin.checks)


@cython.final
cdef class Attempt:
    """A context manager for one attempt of a profile. Outside of it, nothing is kept.

    Attributes:
        outcomes: The result of each user's PreFilter that has run.
        codes: The ``CachedRowResults`` of each user's filter that has run on all nodes.
    """

    cdef bint is_open
    cdef int64_t number  # counts the attempts
    cdef readonly dict outcomes, codes

    def __init__(self):
        self.outcomes = {}
        self.codes = {}

    def __enter__(self):
        self.is_open = True
        self.number += 1

    def __exit__(self, error_type, error, traceback):
        self.is_open = False
        self.outcomes.clear()
        self.codes.clear()

    def version(self):
        """Return a token that equals another only within one attempt."""
        return (self, self.number) if self.is_open else object()

    def pre_filter(self, plugin, pod):
        """Run a plugin's PreFilter, unless it is a user's and has run already."""
        if not (self.is_open and is_users_plugin(plugin)):
            return plugin.pre_filter(pod)
        outcome = self.outcomes.get(plugin)
        if outcome is None:
            outcome = self.outcomes[plugin] = plugin.pre_filter(pod)
        return outcome

    def keep_codes(self, plugin, codes):
        """Keep the results of a filter, if it is a user's."""
        if self.is_open and is_users_plugin(plugin):
            self.codes[plugin] = codes
