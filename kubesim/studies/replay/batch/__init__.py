"""Batch queues for trace replays. A queue delays jobs before they reach the scheduler, and releases them in order and within quotas.

The compiled ``Dispatcher`` (``_core/batch/dispatcher.pyx``) releases one job, lets the scheduler place its Pods, and then continues to the
next. The modules here build the dispatcher's inputs, and show its state to users' functions. Three design choices apply to all of them:

- The watch latency is 0, so a whole pass over the queue takes no virtual time. Any latency would add up from job to job.
- The queue tracks free resources itself. It makes a dry run of the scheduler only if amounts alone do not tell whether a job fits.
- A node autoscaler is told of the waiting jobs directly, not through pending Pods. Pending Pods would start in the scheduler's order
  instead of the queue's.

A *unit* is a gang, or one Pod of any other job. It is identified by the index of its first Pod in the trace.
"""
