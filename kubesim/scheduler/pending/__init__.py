"""Why a Pod is pending: what it asks for, what the nodes offer, and which field differs.

The scheduler's message only counts nodes, as in "3 Insufficient memory". ``diagnose`` begins with all nodes, and applies the Pod's
requirements one at a time. Each requirement that rules out some of the remaining nodes is a ``PendingCause``:

    It has a nodeSelector for pool=data; each of 5 nodes has pool=general.
    It requests 37Gi of memory; the most that any eligible node has free is 32Gi.

The second cause *blocks* the Pod, because it leaves no node. Later requirements are checked as if a blocking one were met, so that one
diagnosis lists all that must change. Users see the blocking causes first, and get advice only on those.

Only built-in filters are asked, so a diagnosis runs none of the user's code. It does not cover devices, gangs or extenders.

``checks.py`` has ``diagnose`` and the order of the checks. ``remaining.py`` has the state that they share, and ``cause.py`` their
result. ``origins.py`` traces a value to what the user wrote, and ``preemption.py`` says why other Pods do not make room.
``ties.py`` finds out whether a new node could help, and ``rollouts.py`` whether another strategy would. ``in_transit.py`` names the
terminating or nominated Pods that are in the way. The other modules have the checks, by topic.

Each alternative of a hint must end its cause. One that may not is left out, even if no hint remains.
"""

from kubesim._lazy import lazy_exports

__getattr__, __dir__, __all__ = lazy_exports(__name__)  # most runs have no pending Pod, and need not import the checks
