"""A short run of schemathesis, always the same; ``make soak`` has the long one."""

from pathlib import Path

import pytest

pytest.importorskip("schemathesis", reason="schemathesis is not installed (extra test)")

from tests.server import fuzz
from tests.server.test_process import Served

PATH = "/api/v1/namespaces/{namespace}/configmaps/{name}"


def test_no_answer_is_a_fault_of_the_server(tmp_path: Path) -> None:
    served = Served(tmp_path, "--nodes", "1", "--time", "stepped")
    document = fuzz.version_3(served)
    done = fuzz.run(served, fuzz.part_of(document, 0), seed=1, examples=2)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "passed" in done.stdout

    served.connection.close()  # the server ends a connection that has been idle for three minutes
    fault = {"kind": "internal-error", "verb": "get", "resource": "configmaps"}
    assert served.ask("POST", "/kubesim/faults", fault)[0] == 201  # a server that does fail is found out
    one = {**document, "paths": {PATH: {"get": document["paths"][PATH]["get"]}}}
    assert fuzz.run(served, one, seed=1, examples=1).returncode == 1
    assert served.stop() == 0
