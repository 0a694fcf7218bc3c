"""Skip scheduling retries that are certain to fail.

The backlog is the set of unschedulable Pods that wait in the scheduler's queue. ``BacklogScreen`` proves cheaply that retrying such a Pod
would fail, so that the queue can skip the attempt.

For example, if a thousand Pods wait for 8 CPUs each, and a Pod of 1 CPU ends on a full node, upstream (kube-scheduler) retries them all.
The screen sees that no node has 8 CPUs free, and retries none.

Besides free resources, a Pod may wait for something like "one more disk of this driver". That is a ``scheduler/backlog/needs.py:Need``.
A need names no Pod or claim, so a thousand waiting Pods can share it. For each node, the need gives an upper bound on the Pods that still
fit. Take a *gang*, whose Pods start all together or not at all, of eight Pods with a disk each. If two nodes can attach three more disks
each, it is not retried. ``tests/property/test_waiting.py`` checks with a fresh scheduler that no waiting Pod could start.

A Pod's first attempt is never skipped. Nor are three retries, as long as at most eight Pods wait. Skipping the other retries can make
Pods start in another order than upstream:

- With hard spread constraints, required Pod affinity or changing nodes, upstream retries only some of the waiting Pods, and each that
  fails moves to the back of the queue. The screen leaves these Pods in place.
- Where upstream's queueing hints miss an event, the screen may start a Pod at once that upstream leaves for five minutes. An example is
  a Pod with affinity to its own labels whose last peer has ended.
- A Pod can be nominated to a node whose Pods were already terminating for another reason. Upstream runs preemption for that Pod again
  whenever any Pod ends. This evicts no further Pod, but may move the nomination to another node. The screen retries the Pod only when
  its nominated node changes, or when it fits elsewhere.
- A gang is retried when enough of its members have room. If it fails all the same, for example because its launcher takes a worker's
  place, equal gangs are not tried until time passes or the cluster changes. Gangs are equal if they differ only in their images, and in
  their own names, labels, claims and host ports. Upstream tries each gang, and one of them may fit because its ties between nodes fall
  differently.

``python -m bench backlog-upstream backlog-mixed-upstream`` prints the differences in makespan and mean wait, and ``python -m bench
job-queues`` compares runs with and without the screen, for Pods that wait for volumes or devices.

These Pods are always retried as upstream retries them:

- Pods rejected by an extender or a profile's default spread constraints, or for an inline disk or a claim that is just being bound.
- Gangs with a nominated member, or with members of different priorities.
- Pods rejected by a custom filter that reads more than one node (``Scope.CLUSTER``), or has no signature (a cache key for equal Pods).
- Pods rejected by any custom filter, once a plugin has read the clock.
- All Pods of a profile with a custom PostFilter, or of a scheduler whose cycles take time (``SchedulerConfig.cycle_ns``).
"""

from kubesim.scheduler.backlog.classes import PendingGang
from kubesim.scheduler.backlog.screen import REPORTED_PODS_MAX, BacklogScreen

__all__ = ["REPORTED_PODS_MAX", "BacklogScreen", "PendingGang"]
