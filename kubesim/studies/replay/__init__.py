"""Replay a trace of jobs, either on the scheduler alone (direct mode) or in a whole simulated cluster (cluster mode)."""
