"""Render a kustomization or a chart with the user's own ``kubectl`` or ``helm``."""

import shlex
from collections.abc import Sequence

from kubesim.api.files import decode
from kubesim.api.problems import refusal

SECONDS_MAX = 120


def render(command: Sequence[str], source: str) -> str:
    """Run a command and return its output. Raises ManifestError when the program is missing, fails or takes too long."""
    import subprocess  # few runs need it

    line = shlex.join(command)
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=SECONDS_MAX, check=False)
    except OSError as error:
        advice = f"install {command[0]}, or pass the output of `{line}`"
        raise refusal(source, f"must be rendered, but {command[0]} cannot be run ({error.strerror}); {advice}") from None
    except subprocess.TimeoutExpired:
        raise refusal(source, f"`{line}` did not finish in {SECONDS_MAX} s; run it yourself and pass its output") from None
    if done.returncode:
        raise refusal(source, f"`{line}` failed: {done.stderr.decode(errors='replace').strip()}")
    return decode(done.stdout, source)
