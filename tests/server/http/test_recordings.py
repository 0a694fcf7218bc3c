"""The recordings of kube-apiserver v1.36, replayed over HTTPS: every line is equal, except for the recorded server's surroundings."""

import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests import zygote
from tests.recordings import CHECKERS, RECORDED

ROOT = RECORDED.parents[1]
SERVER = f"{sys.executable} -m tests.server.http.as_recorded serve"
FLAGS = "--nodes 0 --port {port} --token-auth-file {tokens} {flags}"
FAMILIES = sorted(path.name.removeprefix("public-").removesuffix(".jsonl.gz") for path in (RECORDED / "api").glob("*.gz"))
WAITING = ("crud", "delete", "expired", "watch")  # these mostly wait, for watches to time out or for controllers
# "case METHOD path [note] field: difference" -> why it may differ
EXCEPTIONS = {
    r'^list/accept GET .*cells\[3\]: expected "3 \(6y327d ago\)" got "3 \(\d+y(\d+d)? ago\)"': "the date of the recording",
    r'^crud/http-errors GET .*\.data\.since: expected "2026-11-22"': "the date of the recording",
    r'^list/resourceversion GET .*got "Timeout: Too large resource version: 999999999, current: <rv:[7*]>"': (
        "the current revision depends on when the server renews its own Lease"
    ),
    r'^(list|crud)/\S+ GET \S+/ipaddresses/.*cells\[2\]: expected "0s" got "\d+s"': "an age in real time",
    r"^discovery/\w+ GET /openapi/v3 .*\.serverRelativeURL: ": "the hashes of upstream's OpenAPI documents",
    r"^subresources/(binding|ephemeral-resize) PATCH \S+/pods/[bpr] .*message: .*pod updates may not change": (
        "line numbers in the diff: the recorded server mounted one more projected source"
    ),
}


def check_family(family, tmp_path, record_property):
    arguments = ["--show", "10000", "--cmd", f"{SERVER} {FLAGS}", RECORDED / "api" / f"public-{family}.jsonl.gz"]
    done = zygote.run_forking(CHECKERS / "check_api.py", *arguments, cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(ROOT)})
    counts = re.fullmatch(r"(\d+) passed, (\d+) failed", done.stdout.splitlines()[-1])
    assert counts, done.stdout + done.stderr
    record_property("api", f"{family}, {counts[1]} equal, {counts[2]} differ")
    differing = re.findall(r"^  DIFF (.*)\n((?:      .*\n)+)", done.stdout, re.MULTILINE)
    assert int(counts[1]) > 10 and len(differing) == int(counts[2]), done.stdout
    fields = [f"{request} {field.strip()}" for request, block in differing for field in block.splitlines()]
    assert [field for field in fields if not any(re.search(pattern, field) for pattern in EXCEPTIONS)] == []


@pytest.mark.parametrize("family", [family for family in FAMILIES if family not in WAITING])
def test_every_line_is_equal(family, tmp_path, record_property):
    check_family(family, tmp_path, record_property)


@pytest.mark.waits
def test_every_line_is_equal_in_the_families_that_wait(tmp_path_factory, record_property):
    """They run side by side, each against its own server."""
    with ThreadPoolExecutor(len(WAITING)) as pool:
        checks = [pool.submit(check_family, family, tmp_path_factory.mktemp(family), record_property) for family in WAITING]
    for check in checks:
        check.result()


def test_changed_objects_are_refused_and_defaulted_as_upstream(tmp_path):
    """Each case changes one field of a valid object, and has the answer on which kube-apiserver 1.34.3 and 1.37.3 agree."""
    arguments = ["--cmd", f"{sys.executable} -m kubesim serve {FLAGS}", RECORDED / "validation/cases.jsonl.gz"]
    done = zygote.run_forking(CHECKERS / "check_validation.py", *arguments, cwd=tmp_path)
    assert done.stdout.endswith("3776 passed, 0 failed\n"), done.stdout + done.stderr
