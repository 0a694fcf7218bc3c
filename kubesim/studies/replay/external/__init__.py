"""A replay in which a real scheduler, run as a process, places the trace's Pods.

kubesim's own scheduler keeps running, but leaves those Pods alone. Its cache is what a batch queue reads the free room from.
"""
