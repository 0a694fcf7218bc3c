"""A kubectl session as a page of text: each command of ``transcript.txt`` prints what stands below it, against ``kubesim serve``.

The outputs are kubectl's own on a cluster of v1.36; names that are drawn, addresses, times and ages aside. A number in brackets after the
output is the exit status, where it is not 0. ``KUBE_EDITOR=...`` before a command is what edits. ``python -m
tests.server.kubectl.test_transcript`` prints the page anew, to be read before it is kept.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.server.kubectl.compare import canonical, differences
from tests.server.test_process import Served

HERE = Path(__file__).parent
PAGE = HERE / "transcript.txt"
STATUS = re.compile(r"\[(\d+)\]\n\Z")
LOOK_SECONDS = 0.05

pytestmark = pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")


class Step(NamedTuple):
    """A command line with what it prints, and its exit status on a line of its own where it is not 0."""

    line: str
    output: str


def steps(page: str) -> Iterator[Step]:
    """The commands of a page. What stands before the first is its head; lines that begin with # are remarks."""
    for part in re.split(r"(?m)^\$ ", page)[1:]:
        line, _, output = part.partition("\n")
        yield Step(line, "".join(each for each in output.splitlines(keepends=True) if not each.startswith("#")).rstrip("\n"))


def run(line: str, directory: Path) -> str:
    """Run a command line in the folder of the manifests; returns both its outputs and its exit status."""
    words = shlex.split(line)
    settings = {}
    while "=" in words[0]:
        name, _, value = words.pop(0).partition("=")
        settings[name] = value
    environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "KUBECONFIG": str(directory / "kubeconfig"), "TZ": "UTC", **settings}
    done = subprocess.run(words, env=environment, cwd=HERE / "files", capture_output=True, text=True, timeout=120, check=False)
    text = (done.stdout + done.stderr).rstrip("\n")
    return f"{text}\n[{done.returncode}]" if done.returncode else text


def play(line: str, directory: Path, served: Served) -> str:
    """Like ``run``, with the cluster's clock set so that the output does not depend on how fast kubectl is."""
    served.connection.close()  # it may have been idle for too long
    if "--watch" in line:
        return run_watch(line, directory, served)
    if "autoscale " in line:  # the next command shows the HPA before its first sync, which is due after 15 s
        assert served.ask("POST", "/kubesim/time", {"time": "stepped"})[0] == 200
    output = run(line, directory)
    if "get horizontalpodautoscaler" in line:
        assert served.ask("POST", "/kubesim/time", {"time": "real"})[0] == 200
    return output


def run_watch(line: str, directory: Path, served: Served) -> str:
    """Run a command that watches, until the server ends the watch after its half an hour."""
    while served.watch_count():  # of an earlier command
        time.sleep(LOOK_SECONDS)
    with ThreadPoolExecutor(1) as pool:
        output = pool.submit(run, line, directory)
        while not (served.watch_count() or output.done()):
            time.sleep(LOOK_SECONDS)
        assert served.ask("POST", "/kubesim/advance", {"duration": "30m"})[0] == 200
        return output.result()


def serve(directory: Path) -> Served:
    """A cluster of three nodes, ten times faster than the clock."""
    return Served(directory, "--nodes", "3", "--time-scale", "10", "--kubeconfig", str(directory / "kubeconfig"))


def test_the_commands_print_what_the_page_says(tmp_path: Path) -> None:
    served = serve(tmp_path)
    wrong = []
    for step in steps(PAGE.read_text()):
        found = differences(shlex.split(step.line), step.output, play(step.line, tmp_path, served))
        if found:
            wrong.append(f"$ {step.line}\n" + "\n".join(found))
    assert served.stop() == 0
    assert not wrong, "\n".join(wrong)


def main() -> None:
    """Print the page with the outputs of now."""
    with tempfile.TemporaryDirectory() as name:
        served = serve(Path(name))
        for step in steps(PAGE.read_text()):
            print(f"$ {step.line}\n{canonical(play(step.line, Path(name), served))}\n", flush=True)
        served.stop()


if __name__ == "__main__":
    sys.exit(main())
