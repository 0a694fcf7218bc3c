#!/usr/bin/env python3
"""Hold an apiserver to recordings of kube-apiserver v1.36.

    check_api.py --cmd 'kubesim serve --nodes 0 --port {port} --token-auth-file {tokens} {flags}' FILE.jsonl.gz... [--show N] [--case TEXT]

Each FILE is recorded under one profile (the "profile" of its cases), which says what ran besides the apiserver. For each FILE a
fresh server is started from the command; {port} is the TLS port on 127.0.0.1, {tokens} a CSV file (token,user,uid,"groups") in the
form of kube-apiserver's --token-auth-file, and {flags} is what the profile asks for, named as upstream names it:

    kas          --components=apiserver --disable-admission-plugins=ServiceAccount
    kas-sa       --components=apiserver
    kas-compact  --components=apiserver --disable-admission-plugins=ServiceAccount --etcd-compaction-interval=3s
    kas-gc       --components=apiserver,controller-manager --controllers=garbage-collector-controller,namespace-controller
                 --disable-admission-plugins=ServiceAccount
    kas-quota    --components=apiserver,controller-manager --controllers=resourcequota-controller,serviceaccount-controller
                 --disable-admission-plugins=ServiceAccount

RBAC is on; Service addresses come from 10.96.0.0/16. When /readyz says ok the exchanges are replayed in order (api_replay/) and
compared at three levels: status (the code), body (all but texts), exact (everything that the recording keeps).
The real apiserver scores 100 % at the level exact.
Last line: 'N passed, M failed', in lines at the level exact; exit status 1 if any failed.
"""

import argparse
import contextlib
import gzip
import json
import os
import re
import shlex
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request

HERE = os.path.dirname(os.path.abspath(__file__))
NO_SA = "--disable-admission-plugins=ServiceAccount"
PROFILES = {
    "kas": ["--components=apiserver", NO_SA],
    "kas-sa": ["--components=apiserver"],
    "kas-compact": ["--components=apiserver", NO_SA, "--etcd-compaction-interval=3s"],
    "kas-gc": ["--components=apiserver,controller-manager", "--controllers=garbage-collector-controller,namespace-controller", NO_SA],
    "kas-quota": ["--components=apiserver,controller-manager", "--controllers=resourcequota-controller,serviceaccount-controller", NO_SA],
}
TOKENS = """admin-token,admin,uid-admin,"system:masters"
kcm-token,system:kube-controller-manager,uid-kcm,"system:masters"
ks-token,system:kube-scheduler,uid-ks
alice-token,alice,uid-alice,"dev,qa"
bob-token,bob,uid-bob,"ops"
carol-token,carol,uid-carol
"""
SCORE = re.compile(r"TOTAL\s+lines\s+(\d+) status\s+(\d+) body\s+(\d+) exact\s+(\d+)")


def profile_of(path):
    with gzip.open(path, "rt", encoding="utf-8") as lines:
        for line in lines:
            record = json.loads(line)
            if record["t"] == "case":
                return record["profile"]
    raise SystemExit(f"{path}: no case in it")


def free_port():
    """A port that the system hands out to nobody before the server binds it. Checkers that run side by side begin at different ones."""
    for port in range(15000 + os.getpid() % 16000, 32000):
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise SystemExit("no port is free")


def start(template, port, tokens, flags):
    words = []
    for word in shlex.split(template):
        if word == "{flags}":
            words += flags
        else:
            words.append(word.replace("{port}", str(port)).replace("{tokens}", tokens))
    return subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, start_new_session=True)


def wait_ready(port, server, timeout_s=30):
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    request = urllib.request.Request(f"https://127.0.0.1:{port}/readyz", headers={"Authorization": "Bearer admin-token"})
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline and server.poll() is None:
        try:
            with urllib.request.urlopen(request, timeout=2, context=context) as answer:
                if answer.status == 200:
                    return True
        except OSError:
            time.sleep(0.1)
    return False


def stop(server):
    if server.poll() is None:
        os.killpg(server.pid, signal.SIGTERM)
        try:
            server.wait(10)
        except subprocess.TimeoutExpired:
            os.killpg(server.pid, signal.SIGKILL)
            server.wait()


def replay(path, port, case):
    env = dict(os.environ, GOLDEN_HOST="127.0.0.1", GOLDEN_PORT=str(port), GOLDEN_SCHEME="https")
    words = [sys.executable, os.path.join(HERE, "api_replay", "replay_api.py"), "-v"] + (["--case", case] if case else []) + [path]
    done = subprocess.run(words, env=env, capture_output=True, text=True, timeout=900, check=False)
    return done.stdout, done.stderr


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cmd", required=True)
    parser.add_argument("--case", help="only cases whose name contains this")
    parser.add_argument("--show", type=int, default=5, help="how many differences to print per file")
    parser.add_argument("files", nargs="+")
    args = parser.parse_args()
    total = [0, 0, 0, 0]
    print(f"{'file':34} {'lines':>6} {'status':>8} {'body':>8} {'exact':>8}")
    for path in args.files:
        port = free_port()
        with tempfile.NamedTemporaryFile("w", suffix=".csv") as tokens:
            tokens.write(TOKENS)
            tokens.flush()
            server = start(args.cmd, port, tokens.name, PROFILES[profile_of(path)])
            try:
                if not wait_ready(port, server):
                    print(f"{os.path.basename(path)}: the server did not become ready (exit status {server.poll()})")
                    with gzip.open(path, "rt", encoding="utf-8") as lines:
                        total[0] += sum('"t":"http"' in line for line in lines)
                    continue
                out, err = replay(path, port, args.case)
            finally:
                stop(server)
        score = SCORE.search(out)
        if not score:
            print(f"{os.path.basename(path)}: the replay broke: {err.strip().splitlines()[-1:]}")
            continue
        counts = [int(n) for n in score.groups()]
        total = [a + b for a, b in zip(total, counts)]
        shares = " ".join(f"{100 * n / max(1, counts[0]):7.2f}%" for n in counts[1:])
        print(f"{os.path.basename(path):34} {counts[0]:>6} {shares}")
        shown = 0
        for line in out.splitlines():
            shown += line.startswith(("DIFF", "CASE ERROR"))
            if shown > args.show:
                break
            if line.startswith(("DIFF", "CASE ERROR", "    ")) and shown:
                print("  " + line[:240])
    print(f"status {total[1]}, body {total[2]}, exact {total[3]} of {total[0]} lines")
    print(f"{total[3]} passed, {total[0] - total[3]} failed")
    sys.exit(0 if total[0] == total[3] and total[0] else 1)


if __name__ == "__main__":
    main()
