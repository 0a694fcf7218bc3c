"""Statuses as envtest suites write them, with Go's zero values and mistakes, get the responses of kube-apiserver.

The recording is of v1.34.3, as dry runs: values for each field of each built-in status, except the fields whose feature gate was off there.
A write has the status that was sent, the code, and the status that was returned or the fields that were refused.
"""

import gzip
import json
import re
from pathlib import Path

import pytest

from tests.server.live import Live

KINDS = json.loads(gzip.decompress((Path(__file__).parents[1] / "recordings/status_writes.json.gz").read_bytes()))


@pytest.fixture(scope="module")
def live():
    with Live(nodes=0, components="apiserver", disable_admission_plugins="ServiceAccount") as served:
        yield served


def outcome(reply):
    if reply.status != 200:
        return sorted(set(re.findall(r"(status[\w.\[\]/-]*): [A-Z]", reply.json["message"])))
    return {name: value for name, value in reply.json["status"].items() if name != "lastPhaseTransitionTime"}


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind["path"].rpartition("/")[2])
def test_a_status_gets_its_defaults_and_checks(live, kind):
    live.create(kind["path"], kind["name"], spec=kind["spec"])
    path = f"{kind['path']}/{kind['name']}"
    stored = live.ok("GET", path)
    for status, code, expected in kind["writes"]:
        reply = live.ask("PUT", f"{path}/status?dryRun=All", {**stored, "status": status})
        assert (reply.status, outcome(reply)) == (code, expected), status
