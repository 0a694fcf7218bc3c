"""API requests, the base class of the in-process API client, and the description of where a resource is stored in etcd.

They are compiled because every write uses them.
"""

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

    def trusted(self):
        """Vouch for a built-in component's write, and return the request. ``apiserver/trusted.py`` says what that promises."""
        self.is_trusted = True
        return self

    def known_valid(self):
        """Vouch that the body of a built-in component's create passes validation, and return the request. Admission still runs."""
        self.is_known_valid = True
        return self

    def remember(self, basis, result):
        """Keep a result that depends only on this request and on ``basis``, for when the request is sent again."""
        self.memo = (self.obj, basis, result)

    def recall(self, basis):
        """Return the result that was kept for this body and an equal ``basis``, or None."""
        if self.memo is None:
            return None
        obj, kept_basis, result = self.memo
        return result if obj is self.obj and (kept_basis is basis or kept_basis == basis) else None

    def warn(self, text):
        """Add a warning to the response, if the client collects warnings in ``options``."""
        warnings = self.options.get("warnings")
        if warnings is not None and text not in warnings:
            warnings.append(text)

    def __repr__(self):
        path = "/".join([part for part in (self.resource, self.namespace, self.name, self.subresource) if part])
        return f"<Request {self.verb} {path} by {self.user or '?'}>"


cdef class RequestSender:
    """The base class of the in-process API client. It passes the requests of ``user`` to ``call``, the apiserver's synchronous handler.

    A subclass implements ``send_while_halted`` and ``on_call_error``. It sets ``is_halted`` while the client is paused or disconnected.
    """

    def __init__(self, user not None, call not None):
        self.user = user
        self.call = call

    def send(self, Request request not None, done=None):
        """Send a request. ``done`` gets the object or the ApiError before this returns, or later if a webhook takes time.

        Without ``done`` an error is ignored.
        """
        cdef object outcome = None, error = None
        if not request.user:
            request.user = self.user
        if self.is_halted:
            self.send_while_halted(request, done)
            return
        try:
            outcome = self.call(request)
        except Exception as raised:
            error = raised
        if error is not None:  # outside the except block, so that it is not chained to what ``done`` raises
            self.on_call_error(error, done)
        elif done is not None:
            done(outcome)

    def send_while_halted(self, request, done):
        """Handle a request that is sent while ``is_halted``."""
        raise NotImplementedError

    def on_call_error(self, error, done):
        """Handle the exception that ``call`` has raised."""
        raise NotImplementedError


cdef class StorageDescriptor:
    """Describes how the objects of one resource are stored. ``prefix`` begins their etcd keys.

    ``affects_admission`` means that admission depends on these objects. ``traces_whole_object`` means that each written object is added in
    full to the simulation's *trace*, a running hash that shows whether two runs did exactly the same.
    """

    def __init__(self, str name not None, str prefix not None, bint namespaced, bint affects_admission, bint traces_whole_object):
        self.name = name
        self.prefix = prefix
        self.namespaced = namespaced
        self.affects_admission = affects_admission
        self.traces_whole_object = traces_whole_object

    cpdef bytes key(self, namespace, name):
        """Return the etcd key of an object."""
        return (f"{self.prefix}{namespace}/{name}" if self.namespaced else f"{self.prefix}{name}").encode()
