# API requests, the base class of the in-process API client, and the description of where a resource is stored in etcd.

cdef class Request:
    cdef public object verb, resource, namespace, name, obj, subresource, options, user
    cdef readonly bint is_trusted   # set by ``trusted``
    cdef readonly bint is_known_valid  # set by ``known_valid``
    cdef public tuple memo          # (``obj``, basis, result) of ``remember``, or None


cdef class RequestSender:
    cdef public object user
    cdef object call                # takes a Request and returns the response
    cdef public bint is_halted      # the client is paused or disconnected, so requests do not reach ``call``


cdef class StorageDescriptor:
    cdef readonly str name
    cdef readonly str prefix        # of the resource's etcd keys
    cdef readonly bint namespaced
    cdef readonly bint affects_admission    # admission depends on the objects of this resource
    cdef readonly bint traces_whole_object  # written objects are added in full to the trace, a hash that shows whether two runs are equal

    cpdef bytes key(self, namespace, name)
