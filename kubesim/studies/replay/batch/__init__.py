"""Batch queues for trace replays. A queue delays jobs before they reach the scheduler, and releases them in order and within quotas.

A batch queue decides once per instant, with a watch latency of 0. Any latency would add up from job to job, and split events that the trace
has in one second. ``_core/batch/dispatcher.pyx:Dispatcher`` releases one job, lets the scheduler place it within the instant, and goes on,
so both modes share it. It tracks free resources itself, as one pool if the nodes are interchangeable, and runs a scheduler trial only if
resources alone do not decide whether a job fits. With a fixed order, a tree of minimum requests lets it skip the jobs that cannot fit. An
autoscaler gets the waiting jobs directly, since pending Pods would start in the scheduler's order.
"""
