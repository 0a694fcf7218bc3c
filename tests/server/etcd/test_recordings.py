"""Some recorded sequences of a real etcd v3.7, replayed over HTTP against members as processes by the recordings' own checker.

All of them take minutes: tests/README.md has the command. What a member answers without sockets is in ``tests/etcd/test_recordings.py``.
"""

import sys
from pathlib import Path

import pytest

from tests import zygote
from tests.recordings import CHECKERS, RECORDED

FLAGS = (
    "--name {name} --data-dir {dir} --listen-client-urls {client} --advertise-client-urls {client} --listen-peer-urls {peer} "
    "--initial-advertise-peer-urls {peer} --initial-cluster {cluster} --initial-cluster-state {state} {extra}"
)


@pytest.mark.waits
@pytest.mark.parametrize("family", ["errors", "auth", "maintenance", "watch", "cluster", "mixed"])
def test_a_recorded_sequence(family: str, tmp_path: Path) -> None:
    count = 2 if family == "mixed" else 1  # the order of generated lease IDs, and the hash of an emptied store
    (recording,) = (RECORDED / "etcd").glob(f"*-{family}.jsonl.gz")
    arguments = ["--loose-ties", "--limit", str(count), "--work", tmp_path, "--cmd", f"{sys.executable} -m kubesim etcd {FLAGS}", recording]
    done = zygote.run_forking(CHECKERS / "check_etcd.py", *arguments, cwd=tmp_path, timeout=300)
    assert done.stdout.splitlines()[-1] == f"{count} passed, 0 failed", done.stdout + done.stderr
