"""Batch queues for trace replays. A queue delays jobs before they reach the scheduler, and releases them in order and within quotas."""
