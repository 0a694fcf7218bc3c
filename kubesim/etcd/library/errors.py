"""The errors that a client of a simulated etcd cluster (``Quorum``) raises when the members do not respond."""

from kubesim.errors import Error


class Unavailable(Error):
    """No member could serve the request in time. Unless it is an ``OutcomeUnknown``, the request had no effect.

    ``__cause__`` is etcd's error.
    """


class OutcomeUnknown(Unavailable):
    """A write got no response. It may have taken effect, may take effect later, or may never take effect."""
