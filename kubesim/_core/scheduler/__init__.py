"""The scheduler's kernels over the numpy node columns."""
