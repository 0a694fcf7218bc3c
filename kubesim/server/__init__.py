"""The network servers, which put the simulated components behind real sockets and files, so that unmodified clients can use them.

- ``apiserver``: the HTTPS API server of ``kubesim serve``. ``embedded`` runs it in a thread, and ``http_client`` is a small client for it.
- ``etcd``: the etcd server of ``kubesim etcd``.
- ``envtest``: a replacement for the binaries of controller-runtime's envtest.
- ``programs`` and ``kopf``: the HTTP API for programs that run in virtual time, and the hosting of commands and kopf operators.
- ``http`` and ``datadir``: the wire protocols and the on-disk storage that these servers use.

The *kernel* is the simulation's event queue and virtual clock, and a *quorum* is a simulated etcd cluster.

One event loop runs the apiserver and the kernel. The JSON of a stored object is encoded once for all lists and watches. The pytest fixture
runs the same server in a thread, and sends every call to its loop.
"""
