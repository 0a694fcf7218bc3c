"""envtest's stand-ins end when the test that started them does."""

import socket
import subprocess
import sys
import time
from contextlib import suppress

import pytest

from kubesim.server.envtest.assets import write_assets
from tests.ports import free_port

pytestmark = pytest.mark.slow

TEST = """
import socket, subprocess, sys, time
subprocess.Popen(sys.argv[2:], start_new_session=True)
while socket.socket().connect_ex(("127.0.0.1", int(sys.argv[1]))):
    time.sleep(0.05)
"""


@pytest.mark.parametrize(("name", "flag"), [("etcd", "--listen-client-urls=http://127.0.0.1:"), ("kube-apiserver", "--secure-port=")])
def test_a_stand_in_ends_with_its_parent(tmp_path, name, flag):
    pytest.importorskip("uvicorn")
    port = free_port()
    command = [sys.executable, "-c", TEST, str(port), write_assets(["--components=apiserver"], tmp_path) / name, f"{flag}{port}"]
    subprocess.run(command, stdout=subprocess.PIPE, timeout=120, check=True)  # returns when the stand-in has closed the pipe too
    deadline = time.monotonic() + 120
    with pytest.raises(ConnectionRefusedError):
        while time.monotonic() < deadline:  # a process that ends may close its pipe before its port
            with suppress(ConnectionResetError):
                socket.create_connection(("127.0.0.1", port)).close()
            time.sleep(0.01)
