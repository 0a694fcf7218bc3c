"""Store and watch Nodes and their Leases in a *direct replay*, which runs a trace of jobs without an apiserver.

A replay needs this module only if faults or an autoscaler change the nodes. The timing is that of a watch in a simulated cluster. A write
updates ``WatchedObjects.stored`` immediately. The change is sent together with the changes of Pods (see ``PodWatch``), and one watch
latency later it reaches ``WatchedObjects.seen`` and the handlers. A ``ControllerWorker`` then reconciles the affected keys.

This module is compiled because one node's failure and repair take six writes and eight reconciles (``python -m bench failures``).
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.apiserver.requests cimport Request
from kubesim._core.client.workqueue cimport WorkQueue
from kubesim._core.kernel.event_queue cimport EventQueue, Wakeup


@cython.final
cdef class WatchedObjects:
    """The objects of one resource, as stored and as the watch has delivered them. Changes travel in batches, as in ``PodWatch``.

    Attributes:
        stored: The objects by key. Each has a ``resourceVersion``, which counts its writes.
        seen: The objects by key, as the watch has delivered them so far.
        on_write: Functions that are called during each write with the key and the new object, which is None for a deletion.
        handlers: Functions that are called with the old and the new object when the watch delivers a change. The old object is None for a
            creation, and the new object is None for a deletion.
    """

    cdef NodeApi api
    cdef readonly dict stored, seen
    cdef readonly list on_write, handlers
    cdef list unsent, in_transit  # pairs of a key and its new object

    def __init__(self, NodeApi api not None, dict objects not None):
        self.api = api
        self.stored = objects
        self.seen = objects.copy()
        self.on_write = []
        self.handlers = []
        self.unsent = []
        self.in_transit = []

    def write(self, str key, dict obj not None):
        """Create or replace an object, unless it is unchanged."""
        cdef dict old = self.stored.get(key)
        if obj == old:
            return
        cdef dict metadata = dict(obj["metadata"])
        metadata["resourceVersion"] = "0" if old is None else str(int(old["metadata"]["resourceVersion"]) + 1)
        cdef dict new = obj.copy()
        new["metadata"] = metadata
        self.stored[key] = new
        self.publish(key, new)

    def delete(self, str key):
        """Delete an object."""
        del self.stored[key]
        self.publish(key, None)

    cdef int publish(self, str key, dict new) except -1:
        self.unsent.append((key, new))
        self.api.notify(self)
        for callback in self.on_write:
            callback(key, new)

    cdef int send(self) except -1:
        """Add the new changes to the batch in transit, or start one."""
        if not self.in_transit:
            self.api.kernel.after(self.api.latency_ns, self.deliver)
        self.in_transit += self.unsent
        self.unsent = []

    def deliver(self):
        """Apply each change in transit to ``seen``, and call the handlers with it."""
        cdef list batch = self.in_transit
        self.in_transit = []
        for key, new in batch:
            old = self.seen.pop(key, None)
            if new is not None:
                self.seen[key] = new
            for handler in self.handlers:
                handler(old, new)


@cython.final
cdef class NodeApi:
    """Has the ``nodes`` and their ``leases``, and sends their changes at the moment when ``pod_watch`` sends those of Pods."""

    cdef readonly EventQueue kernel
    cdef readonly int64_t latency_ns
    cdef readonly WatchedObjects nodes, leases
    cdef object pod_watch
    cdef list changed  # ``nodes``, ``leases`` or both, if they have unsent changes

    def __init__(self, EventQueue kernel not None, pod_watch, int64_t latency_ns, dict nodes, dict leases):
        self.kernel = kernel
        self.pod_watch = pod_watch
        self.latency_ns = latency_ns
        self.nodes = WatchedObjects(self, nodes)
        self.leases = WatchedObjects(self, leases)
        self.changed = []

    cdef int notify(self, WatchedObjects objects) except -1:
        if objects not in self.changed:
            self.changed.append(objects)
        self.pod_watch.when_sending(self.send)

    def send(self):
        """Put all new changes in transit."""
        cdef WatchedObjects objects
        for objects in self.changed:
            objects.send()
        self.changed = []


@cython.final
cdef class ControllerWorker:
    """One controller with its work queue. ``controllers/manager/contract.py`` defines the actions that a reconcile returns.

    Args:
        view: The controller's view of the cluster. ``view.send(request)`` sends a request and returns whether it succeeded. If an action is
            neither a request nor of ``requeue_type``, ``view.inner_actions(action)`` returns the actions to run in its place.
        busy_ns: After a reconcile sends requests, its key is not reconciled again for this long. This models the wait for the responses.
    """

    cdef EventQueue kernel
    cdef readonly object controller
    cdef readonly WorkQueue queue
    cdef object view, requeue_type
    cdef int64_t busy_ns
    cdef Wakeup wakeup

    def __init__(self, EventQueue kernel not None, controller, view, requeue_type, int64_t busy_ns):
        self.kernel = kernel
        self.controller = controller
        self.view = view
        self.requeue_type = requeue_type
        self.busy_ns = busy_ns
        self.wakeup = Wakeup(kernel, self.process)
        self.queue = WorkQueue(kernel, (<object> self.wakeup).set)

    def enqueue(self, resource, old, new):
        """Queue the keys that a change of an object concerns."""
        for key in self.controller.watches[resource](self.view, old, new):
            self.queue.add(key)

    def process(self):
        """Reconcile as many keys as are queued now. Keys that are added meanwhile wait for the next wakeup."""
        for _ in range(len(self.queue.keys)):
            self.reconcile(self.queue.get())
        if self.queue.keys:
            self.wakeup.set()

    cdef int reconcile(self, key) except -1:
        """Reconcile one key and send its requests. Requeue the key as the controller asks, or with a back-off after a failure."""
        cdef list requests = []
        cdef list requeues = []
        actions, delay_ns, is_background = self.controller.reconcile(key, self.view, self.kernel.now_ns)
        self.collect(actions, requests, requeues)
        if requeues:
            delay_ns, is_background = requeues.pop()
        for request in requests:
            if not self.view.send(request):
                self.queue.add_rate_limited(key, *self.controller.back_off_ns)
                break
        else:
            self.queue.forget(key)
            self.queue.set_after(key, delay_ns, is_background)
        if requests:
            self.kernel.after(self.busy_ns, (<object> self.queue).done, key)
        else:
            self.queue.done(key)

    cdef int collect(self, actions, list requests, list requeues) except -1:
        for action in actions:
            if isinstance(action, Request):
                requests.append(action)
            elif type(action) is self.requeue_type:
                requeues.append(action)
            else:
                self.collect(self.view.inner_actions(action), requests, requeues)
