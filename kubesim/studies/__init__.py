"""Experiments on simulated clusters: replay a trace of jobs, sweep a function over parameters and seeds, and compare cluster variants."""
