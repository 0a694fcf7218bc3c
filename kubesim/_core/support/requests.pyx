"""Requests as records, and the storage descriptors of their resources: made, read and passed on for everything that happens in a simulation."""

NO_OPTIONS = {}


cdef class Request:
    """One request. ``resource`` is ``plural`` or ``plural.group``; ``namespace`` is empty for cluster-scoped kinds."""

    def __init__(self, verb, resource, namespace="", name="", obj=None, subresource="", options=NO_OPTIONS, user=""):
        self.verb = verb
        self.resource = resource
        self.namespace = namespace
        self.name = name
        self.obj = obj
        self.subresource = subresource
        self.options = options
        self.user = user

    def warn(self, text):
        """Tell the client something that is no error; a client that did not ask does not hear it."""
        warnings = self.options.get("warnings")
        if warnings is not None and text not in warnings:
            warnings.append(text)

    def __repr__(self):
        path = "/".join([part for part in (self.resource, self.namespace, self.name, self.subresource) if part])
        return f"<Request {self.verb} {path} by {self.user or '?'}>"


cdef class RequestSender:
    """Sends the requests of ``user`` to ``call``, which answers in place. The class that uses this says what is done with all that is not answered.

    ``is_halted``: nothing passes.
    """

    def __init__(self, user not None, call not None):
        self.user = user
        self.call = call

    def send(self, Request request not None, done=None):
        """Send a request; ``done`` gets the object or the ApiError before this returns, or later where a webhook takes its time.

        Without ``done`` an error is ignored.
        """
        cdef object outcome = None, error = None
        if not request.user:
            request.user = self.user
        if self.is_halted:
            self.halted(request, done)
            return
        try:
            outcome = self.call(request)
        except Exception as raised:
            error = raised
        if error is not None:  # here, where it is no longer the context of what ``done`` raises
            self.unanswered(error, done)
        elif done is not None:
            done(outcome)

    def halted(self, request, done):
        """Hear of a request that does not pass."""
        raise NotImplementedError

    def unanswered(self, error, done):
        """Hear what was raised in place of an answer."""
        raise NotImplementedError


cdef class StorageDescriptor:
    """Where the objects of one resource are stored. ``is_policy``: admission depends on them. ``is_traced``: the trace hashes them whole."""

    def __init__(self, str name not None, str prefix not None, bint namespaced, bint is_policy, bint is_traced):
        self.name = name
        self.prefix = prefix
        self.namespaced = namespaced
        self.is_policy = is_policy
        self.is_traced = is_traced

    cpdef bytes key(self, namespace, name):
        """The key of an object."""
        return (f"{self.prefix}{namespace}/{name}" if self.namespaced else f"{self.prefix}{name}").encode()
