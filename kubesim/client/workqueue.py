"""The work queue of a controller: a key is never worked on twice at once, and never lost.

A key added while it waits is there once; added while it is worked on, it is queued again when that work is done. With
delayed adds (the earliest wins) and a rate limiter per key (5 ms doubled per failure, up to 1000 s). The order is the order of the
adds; a queue has no worker: ``on_ready`` is called when the queue turns from empty to filled. Compiled: ``kubesim/_core/workqueue.pyx``.

Upstream: client-go/util/workqueue (queue.go, delaying_queue.go, rate_limiting_queue.go, default_rate_limiters.go).
"""

from kubesim._core.support.workqueue import RETRY_NS_MAX, RETRY_NS_MIN, WorkQueue

__all__ = ["RETRY_NS_MAX", "RETRY_NS_MIN", "WorkQueue"]
