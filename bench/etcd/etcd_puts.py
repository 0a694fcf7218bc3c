"""Writes through Go's clientv3, to ``kubesim etcd`` and to a real etcd.

The client is ``peers/etcd_client``. Every write is read back. Linux only.
"""

import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path
from statistics import mean
from typing import NamedTuple

import click

from bench.figures import ROOT, figure, markdown

CLIENT = ROOT / ".build" / "etcd-client"
KUBESIM = [sys.executable, "-m", "kubesim", "etcd"]
WRITES = {"Put of 256 bytes": ["-value-bytes=256"], "Kubernetes' transaction, 2 KB": ["-value-bytes=2048", "-txn"]}
WRITES_PER_ROUND = 10_240  # more than the writes between two snapshots, so that each round has one
READY_TEXTS = ("serves clients at", "ready to serve client")
POLL_SECONDS = 0.02
START_SECONDS_MAX = 120


class Round(NamedTuple):
    """The figures of one round, in the order of the table's columns."""

    cpu_us: float
    writes_per_second: float
    p99_ms: float


class Server(NamedTuple):
    """A running member."""

    pid: int
    url: str

    def cpu_seconds(self) -> float:
        """Wait for the child that writes a snapshot, if there is one. Return the CPU time of all threads and children."""
        children = Path(f"/proc/{self.pid}/task/{self.pid}/children")
        while children.exists() and children.read_text(encoding="ascii"):
            time.sleep(POLL_SECONDS)
        fields = Path(f"/proc/{self.pid}/stat").read_text(encoding="ascii").rpartition(")")[2].split()
        child_seconds = (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
        cpu_clock = ~self.pid << 3 | 2  # what clock_getcpuclockid returns; the ticks in /proc are too coarse for a round
        return time.clock_gettime(cpu_clock) + child_seconds

    def run_client(self, flags: list[str]) -> dict[str, float]:
        """Return what the client prints."""
        return json.loads(subprocess.check_output([CLIENT, f"-endpoint={self.url}", *flags]))

    def measure(self, flags: list[str], write_count: int) -> Round:
        """Run one round."""
        before = self.cpu_seconds()
        found = self.run_client(flags)
        cpu_seconds = self.cpu_seconds() - before
        return Round(cpu_seconds / write_count * 1e6, found["writes_per_second"], found["p99_seconds"] * 1e3)


def build_client() -> None:
    """Compile the Go program that sends the writes."""
    subprocess.run(["go", "build", "-buildvcs=false", "-o", CLIENT, "."], cwd=ROOT / "bench/peers/etcd_client", check=True)


def reserve_url(stack: ExitStack) -> str:
    """Return a loopback URL whose port the system gives to no other program."""
    reserved = stack.enter_context(socket.socket())
    reserved.bind(("127.0.0.1", 0))
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return f"http://127.0.0.1:{reserved.getsockname()[1]}"


@contextmanager
def serving(command: list[str], is_synced: bool) -> Iterator[Server]:
    """Run one member on a new directory."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=CLIENT.parent)))  # /tmp may be in memory, with no fsync
        url, peer_url, log = reserve_url(stack), reserve_url(stack), folder / "log"
        flags = [f"--data-dir={folder}/data", f"--unsafe-no-fsync={not is_synced}"]
        flags += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", f"--initial-cluster=default={peer_url}"]
        flags += [f"--listen-peer-urls={peer_url}", f"--initial-advertise-peer-urls={peer_url}"]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
        with log.open("wb") as output:
            process = stack.enter_context(subprocess.Popen([*command, *flags], stdout=output, stderr=output, env=environment))
        stack.callback(process.kill)
        deadline = time.monotonic() + START_SECONDS_MAX
        while not any(text in log.read_text(encoding="utf-8") for text in READY_TEXTS):
            if process.poll() is not None or time.monotonic() > deadline:
                raise click.ClickException(f"{' '.join(command)} does not start:\n{log.read_text(encoding='utf-8')[-2000:]}")
            time.sleep(POLL_SECONDS)
        yield Server(process.pid, url)


def compare(servers: list[Server], flags: list[str], write_count: int, round_count: int) -> list[list[Round]]:
    """Return each server's rounds. The servers take turns, and a first round warms them up."""
    loads = [[*flags, f"-writes={write_count}", f"-prefix=/registry/load/{number}/"] for number in range(round_count + 1)]
    rounds: dict[Server, list[Round]] = {server: [] for server in servers}
    for load, server in product(loads, servers):
        rounds[server].append(server.measure(load, write_count))
    for load, server in product(loads, servers):
        assert server.run_client([*load, "-check"])["revision"] == 1 + write_count * len(loads)
    return [rounds[server][1:] for server in servers]


def means(rounds: list[Round]) -> Round:
    """Return the mean of each figure."""
    return Round(*map(mean, zip(*rounds, strict=True)))


@click.command()
@click.option("--etcd", default="etcd", metavar="PROGRAM", help="The real etcd; by default the one on PATH.")
@click.option("--callers", type=click.IntRange(1), default=64, help="Concurrent callers, which share a connection.")
@click.option("--rounds", type=click.IntRange(1), default=3, help="Load each server so often, and take the mean.")
@click.option("--scale", type=click.FloatRange(0.1), default=1.0, help="Multiply the number of writes in a round.")
def main(etcd: str, callers: int, rounds: int, scale: float) -> None:
    """Print the CPU time, the rate and the latency of both servers. It needs Go, and builds the client first."""
    for program in ("go", etcd):
        if not shutil.which(program):
            raise click.UsageError(f"this benchmark needs {program}, which was not found")
    build_client()
    rows = []
    for (name, flags), is_synced in product(WRITES.items(), (False, True)):
        with serving(KUBESIM, is_synced) as own, serving([etcd], is_synced) as real:
            rounds_by_server = compare([own, real], [*flags, f"-callers={callers}"], round(WRITES_PER_ROUND * scale), rounds)
        ours, theirs = map(means, rounds_by_server)
        cells = [f"{figure(one)}; {figure(other)}" for one, other in zip(ours, theirs, strict=True)]
        rows.append([name, "yes" if is_synced else "no", *cells, figure(theirs.cpu_us / ours.cpu_us)])
    version = subprocess.check_output([etcd, "--version"], text=True).splitlines()[0].split()[-1]
    click.echo(f"Each cell has kubesim etcd first, and then etcd {version}.\n")
    click.echo(markdown(("Write", "fsync", "CPU µs", "Writes/s", "p99 ms", "etcd's CPU / ours"), rows))
