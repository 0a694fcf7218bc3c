"""Runs ``go test`` for ``kubesim go test``: links the virtual clock into each test binary, and has a host process start it."""

import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path

from kubesim.hosting.external.go.build import Unsupported, go_test_command
from kubesim.hosting.external.procfs import ProcessTree

SELECTING_FLAGS = ("tags", "mod", "modfile")  # they decide which packages and files there are
VALUE_FLAGS = (
    *SELECTING_FLAGS, "C", "asmflags", "bench", "benchtime", "blockprofile", "count", "covermode", "coverpkg", "coverprofile", "cpu",
    "cpuprofile", "fuzz", "fuzztime", "gcflags", "ldflags", "list", "memprofile", "mutexprofile", "o", "outputdir", "overlay", "p",
    "parallel", "run", "shuffle", "skip", "timeout", "toolexec", "trace", "vet",
)  # fmt: skip
# go vet cannot enter a folder that exists only in an overlay. The timeout counts virtual time, of which ten minutes are soon over.
DEFAULTS = ("-vet=off", "-timeout=24h")
INTERRUPT_SECONDS = 3  # in which interrupted tests may end by themselves


def run_tests(arguments: Sequence[str], host: str, assets: Callable[[bool], str], warn: Callable[[str], object]) -> int:
    """Run ``go test`` and return its exit status. Raises OSError, ValueError.

    ``host`` is the command that runs a test binary, and ``assets(has_clock)`` returns the folder of envtest's stand-ins.
    """
    end = arguments.index("-args") if "-args" in arguments else len(arguments)
    with tempfile.TemporaryDirectory(prefix="kubesim-") as folder:
        try:
            own = [*DEFAULTS, f"-exec={host}", *arguments[:end]]
            command, env = go_test_command(own, _selection(arguments[:end]), Path(folder))
            command, has_clock = [*command, *arguments[end:]], True
        except Unsupported as reason:
            warn(f"the tests run without the virtual clock, because {reason}")
            command, env, has_clock = ["go", "test", *arguments], dict(os.environ), False
        with subprocess.Popen(command, env={**env, "KUBEBUILDER_ASSETS": assets(has_clock)}) as go:
            try:
                return go.wait()
            except KeyboardInterrupt:
                _end(go)
                raise


def _end(go: subprocess.Popen[bytes]) -> None:
    """Let ``go test`` clean up. A terminal has interrupted it and its tests too, but a signal to this process alone has not."""
    with suppress(subprocess.TimeoutExpired):
        go.wait(INTERRUPT_SECONDS)
        return
    go.send_signal(signal.SIGINT)  # it starts no further test
    with closing(ProcessTree(go.pid)) as tree:
        for pid in tree.find_pids()[1:]:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
    go.wait()


def _selection(arguments: Sequence[str]) -> list[str]:
    """Return the arguments with which ``go list`` names the packages to test."""
    flags: list[str] = []
    packages: list[str] = []
    words, has_all_packages = iter(arguments), False
    for word in words:
        if not word.startswith("-"):
            packages += [] if has_all_packages else [word]
            continue
        has_all_packages = bool(packages)  # they stand together
        name, equals, value = word.lstrip("-").partition("=")
        if name in ("exec", "c"):
            raise ValueError(f"-{name} is given; expected none, since kubesim starts the test binaries itself")
        if name in VALUE_FLAGS and not equals:
            value = next(words, "")
        if name in SELECTING_FLAGS:
            flags.append(f"-{name}={value}")
    return [*flags, *packages]
