"""The strategy of a batch queue that suspends running jobs, and the indexes that spare its plan most nodes and jobs."""
