"""Runs ordinary Python code on a kernel's virtual clock. Spawned functions and kopf operators both use this package.

A process consists of threads, of which one runs at a time, and only while the kernel waits for it. A thread that would block hands its
turn back. ``runtime`` schedules the threads, ``process`` ties that to kernel events, and ``patches`` redirects the blocking calls.
"""

from kubesim.process.current import Killed, ProcessError, in_process, running
from kubesim.process.process import Process, Processes
from kubesim.process.waiting import sleep, wait, wait_async, wait_until

__all__ = ["Killed", "Process", "ProcessError", "Processes", "in_process", "running", "sleep", "wait", "wait_async", "wait_until"]
