"""schemathesis against the served OpenAPI: ``python -m tests.server.fuzz --seconds 600``; no 5xx but those that upstream gives on purpose.

The documents of /openapi/v3 are joined to one and cut into parts, so that a run may be short and still every operation has its turn;
every fourth round takes /openapi/v2. schemathesis loads this module too (SCHEMATHESIS_HOOKS) and is told by it which names exist.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
import zlib
from pathlib import Path
from typing import Any

import orjson
import schemathesis

from tests.server.test_process import Served

ROOT = Path(__file__).parents[2]
PARTS = 32
EXAMPLES = 8
READS, WRITES = ("get", "delete"), ("put", "post", "patch")
METHODS = (*READS, *WRITES)
REQUEST_SECONDS_MAX = 30
NAME = "specimen"
# Status codes and messages that a real server has, too: its handlers return plain errors there (recorded), or it waits in vain.
OF_UPSTREAM = (
    (500, "no preferred addresses found"),
    (500, "resourceVersion: Invalid value"),
    (500, "resourceVersion should not be set on objects to be created"),
    (500, "failed to create typed patch object"),
    (500, r"target\.(name|kind): "),
    (500, "unknown patch type|does not contain declared merge key|The order in patch list"),
    (501, "kubesim simulates containers"),
    (503, "no service port"),
    (504, "Too large resource version"),
)


# -- what schemathesis is told --


def _one_in(count: int, value: Any) -> bool:
    """Whether a drawn value is one of those that stay as they are."""
    return zlib.crc32(repr(value).encode()) % count == 0


@schemathesis.hook
def before_call(context: Any, case: Any, kwargs: Any) -> None:
    """Aim most requests at a namespace and a name that exist, so that more than 404 is tried; let watches end."""
    path = case.path_parameters or {}
    for key, known, count in (("namespace", "default", 8), ("name", NAME, 4)):
        if key in path and not _one_in(count, path[key]):
            path[key] = known
    metadata = case.body.get("metadata") if isinstance(case.body, dict) else None
    if isinstance(metadata, dict):
        for key in ("name", "namespace", "generateName", "resourceVersion", "uid", "deletionTimestamp"):
            if not _one_in(8, metadata.get(key)):
                metadata.pop(key, None)
        metadata.setdefault("name", path.get("name", NAME))
    query = case.query or {}
    if "watch" in query:
        query["timeoutSeconds"] = 1
        if not _one_in(4, query):
            del query["watch"]
    if not _one_in(4, query.get("dryRun")):
        query.pop("dryRun", None)


@schemathesis.check
def answered(context: Any, response: Any, case: Any) -> None:
    """Fail for a 5xx that a real server does not give."""
    if response.status_code < 500:
        return
    message = response.json()["message"]
    assert any(response.status_code == code and re.search(text, message) for code, text in OF_UPSTREAM), f"{response.status_code} {message}"


# -- a run --


def version_3(served: Served) -> dict[str, Any]:
    """All documents of /openapi/v3 as one."""
    found: dict[str, Any] = {}
    for place in served.ask("GET", "/openapi/v3")[1]["paths"].values():
        document = served.ask("GET", place["serverRelativeURL"])[1]
        if not found:
            found = document
        found["paths"] |= document.get("paths") or {}
        found.setdefault("components", {}).setdefault("schemas", {}).update((document.get("components") or {}).get("schemas") or {})
    return found


def part_of(document: dict[str, Any], part: int, parts: int = PARTS) -> dict[str, Any]:
    """The document with one part of its operations."""
    operations = [(path, method) for path, item in sorted(document["paths"].items()) for method in METHODS if method in item]
    paths: dict[str, Any] = {}
    for path, method in operations[part % parts :: parts]:
        item = document["paths"][path]
        shared = {key: value for key, value in item.items() if key not in METHODS}
        paths.setdefault(path, shared)[method] = item[method]
    return {**document, "paths": paths}


def without_bodies(document: dict[str, Any]) -> dict[str, Any]:
    """The document with what is only read or deleted: few enough cases to try the edges of every parameter."""
    paths = {path: {key: value for key, value in item.items() if key not in WRITES} for path, item in document["paths"].items()}
    return {**document, "paths": paths}


def run(served: Served, document: dict[str, Any], seed: int, examples: int, phases: str = "fuzzing") -> subprocess.CompletedProcess[str]:
    """Let schemathesis draw requests for a document; its summary is on stdout, its status 0 when nothing was found."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "openapi.json"
        path.write_bytes(orjson.dumps(document))
        command = [
            sys.executable, "-m", "schemathesis.cli", "run", str(path), "--url", f"https://{served.address}", "--tls-verify", "false",
            "--header", "Authorization: Bearer admin-token", "--checks", "answered", "--phases", phases, "--max-examples", str(examples),
            "--seed", str(seed), "--no-shrink", "--suppress-health-check", "all", "--warnings", "off",
            "--request-timeout", str(REQUEST_SECONDS_MAX),
        ]  # fmt: skip
        environment = {**os.environ, "SCHEMATHESIS_HOOKS": "tests.server.fuzz", "PYTHONPATH": str(ROOT), "PYTHONHASHSEED": str(seed)}
        return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def main(arguments: list[str]) -> int:
    """Parse the command line and run."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=600.0, help="wall time; all operations are tried at least once")
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--examples", type=int, default=EXAMPLES, help="requests per operation and round, at most")
    options = parser.parse_args(arguments)
    start, rounds, failed = time.monotonic(), 0, 0
    with tempfile.TemporaryDirectory() as folder:
        served = Served(Path(folder), "--nodes", "2", str(ROOT / "examples/shop.yaml"))
        documents = [*[version_3(served)] * 3, served.ask("GET", "/openapi/v2")[1]]
        while rounds < PARTS or time.monotonic() - start < options.seconds:
            lap, part = divmod(rounds, PARTS)
            chosen, seed = part_of(documents[(lap + part) % 4], part), options.seed + rounds
            for what, document in (("fuzzing", chosen), ("coverage", without_bodies(chosen))):
                done = run(served, document, seed, options.examples, what)
                failed += done.returncode != 0
                told = re.findall(r"^  (?:Tested: .*|.* generated, .*)$", done.stdout, re.MULTILINE)
                print(f"round {rounds + 1}, seed {seed}, {what}: " + "; ".join(line.strip() for line in told), flush=True)
                if done.returncode:
                    print(done.stdout[-20_000:], done.stderr, flush=True)
            rounds += 1
        status = served.stop()
    print(f"{rounds} rounds of schemathesis in {time.monotonic() - start:.0f} s, {failed} failed; the server's exit status {status}")
    return 1 if failed or status else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
