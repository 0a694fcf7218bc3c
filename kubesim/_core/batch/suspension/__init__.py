"""The strategy of a batch queue that suspends running jobs, and the indexes with which its plan skips most nodes and jobs."""
