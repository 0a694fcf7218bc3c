# API requests, and where a resource is stored.

cdef class Request:
    cdef public object verb, resource, namespace, name, obj, subresource, options, user


cdef class RequestSender:
    cdef public object user
    cdef object call                # takes a Request and returns the response
    cdef public bint is_halted


cdef class StorageDescriptor:
    cdef readonly str name
    cdef readonly str prefix        # of the keys
    cdef readonly bint namespaced
    cdef readonly bint is_policy
    cdef readonly bint is_traced

    cpdef bytes key(self, namespace, name)
