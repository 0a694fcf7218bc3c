"""Limits the lines that hypothesis traces while it shrinks a failure of a state machine.

Its *explain* phase names the first line that only the failing examples ran. For that it traces every line of every example, and arms each
line again for the next. A cluster and an operator run tens of thousands of lines, none of which explains the user's bug.
"""

import os
import sys
import sysconfig

from hypothesis.control import cleanup

KUBESIM_FOLDER = os.path.dirname(os.path.dirname(__file__)) + os.sep
STDLIB_FOLDER = sysconfig.get_path("stdlib") + os.sep


def _is_library(path: str) -> bool:
    return path.startswith((KUBESIM_FOLDER, STDLIB_FOLDER)) or "site-packages" in path or "dist-packages" in path


def trace_only_user_code() -> None:
    """Until the running example ends, leave out kubesim and the installed libraries. If hypothesis renames its hook, only speed is lost."""
    tracing = getattr(sys.modules.get("hypothesis.internal.branches"), "__dict__", {})
    should_trace = tracing.get("should_trace_lines")
    if should_trace is not None:
        tracing["should_trace_lines"] = lambda path: not _is_library(path) and should_trace(path)
        cleanup(lambda: tracing.update(should_trace_lines=should_trace))
