"""No list or watch shows a write that ``kill -9`` undoes."""

import contextlib
import http.client
import json
import resource
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from kubesim import ApiError
from kubesim.server.http_client import Client
from tests import zygote

MAPS = "/api/v1/namespaces/default/configmaps"
LOST = (ApiError, OSError, ValueError, http.client.HTTPException)


@contextlib.contextmanager
def served(folder):
    """A server that is killed at the end of the block, and a function that connects to it."""
    line = [sys.executable, "-m", "kubesim", "serve", "--data-dir", "data", "--port", "0", "--components", "apiserver", "--json"]
    with zygote.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, cwd=folder) as process, contextlib.ExitStack() as stack:
        try:
            kubeconfig = Path(folder, json.loads(process.stdout.readline())["kubeconfig"])
            yield process, lambda: stack.enter_context(contextlib.closing(Client.of(kubeconfig)))
        finally:
            process.kill()


def version(obj):
    return obj["metadata"]["name"], obj["metadata"]["resourceVersion"]


def write(client, prefix):
    with contextlib.suppress(*LOST):
        for index in range(2000):
            client.post(MAPS, {"metadata": {"name": f"{prefix}-{index}"}})


@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs prlimit")
def test_what_a_watcher_saw_survives_a_kill_and_a_full_disk(tmp_path):
    seen = set()
    for round_, fills_disk in enumerate((False, True)):
        with served(tmp_path) as (process, connect):
            start = connect().get(MAPS)["metadata"]["resourceVersion"]
            writers = [threading.Thread(target=write, args=(connect(), f"r{round_}w{index}")) for index in range(4)]
            for each in writers:
                each.start()
            with contextlib.suppress(*LOST):
                for count, event in enumerate(connect().watch(f"{MAPS}?resourceVersion={start}&timeoutSeconds=20")):
                    seen.add(version(event["object"]))
                    if count == 40:
                        resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (1, 1)) if fills_disk else process.kill()
            with contextlib.suppress(*LOST):
                seen.update(map(version, connect().get(MAPS)["items"]))
            process.kill()
            for each in writers:
                each.join()
    with served(tmp_path) as (_, connect):
        assert len(seen) > 80 and seen <= set(map(version, connect().get(MAPS)["items"]))
