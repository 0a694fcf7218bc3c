"""Puts over gRPC by 1, 16 and 128 clients, to ``kubesim etcd`` and to the ``etcd`` on PATH.

Every put is read back, and both servers must end with the same content.
"""

import hashlib
import shutil
import statistics
import sys
import tempfile
from base64 import b64decode, b64encode
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import click

from bench.etcd_load import VALUE, key_of, run
from bench.etcd_null import NullServer
from bench.figures import cpu_seconds, figure, markdown
from tests.server.etcd.members import Debian, Member, Zygote

PUTS = {1: 2_000, 16: 8_000, 128: 12_800}
PREFIX, PREFIX_END = b"/registry/load/", b"/registry/load0"
PAGE_KEYS = 2_000


class Load(NamedTuple):
    """What one kind of load came to: medians of the rounds."""

    rate: float
    p99_seconds: float
    cpu_seconds_per_put: float


class Bench:
    """One server under one kind of load, round after round; at the end every put must be there."""

    def __init__(self, member: Any, clients: int) -> None:
        self.member, self.clients = member, clients
        self.found: list[dict[str, float]] = []
        self.cpu_seconds: list[float] = []
        self.puts = int(run(member.url, clients, PUTS[clients] // 4)["puts"])  # warm

    def round(self) -> None:
        """Load it once."""
        before = cpu_seconds(self.process)
        found = run(self.member.url, self.clients, PUTS[self.clients])
        self.cpu_seconds.append((cpu_seconds(self.process) - before) / found["puts"])
        self.found.append(found)
        self.puts += int(found["puts"])

    @property
    def process(self) -> int:
        """The server's process."""
        return self.member.process if isinstance(self.member.process, int) else self.member.process.pid

    def load(self) -> Load:
        """The medians."""
        return Load(
            statistics.median(each["puts_per_second"] for each in self.found),
            statistics.median(each["p99_seconds"] for each in self.found),
            statistics.median(self.cpu_seconds),
        )

    def check(self) -> str:
        """Read everything back, and return the digest of all keys, values and versions. Raises AssertionError when a put is missing."""
        revision = int(self.member.status()["header"]["revision"])
        assert revision == 1 + self.puts, f"{self.puts} puts made {revision - 1} revisions"
        digest, key, versions = hashlib.sha256(), PREFIX, 0
        while key:
            request = {"key": b64encode(key).decode(), "range_end": b64encode(PREFIX_END).decode(), "limit": str(PAGE_KEYS)}
            answer = self.member.post("/v3/kv/range", **request)
            for record in answer["kvs"]:
                key = b64decode(record["key"])
                assert b64decode(record["value"]) == VALUE, f"{key!r} has another value"
                versions += int(record["version"])
                digest.update(key + b" " + record["version"].encode() + b"\n")
            key = key + b"\0" if answer.get("more") else b""
        assert versions == self.puts, f"{self.puts} puts, and the versions of all keys add up to {versions}"
        rounds = [PUTS[self.clients] // 4, *[PUTS[self.clients]] * len(self.found)]
        assert digest.hexdigest() == expected_digest(self.clients, rounds), "the keys are not those that were put"
        return digest.hexdigest()[:12]


def expected_digest(clients: int, rounds: list[int]) -> str:
    """The digest of what some rounds of load leave behind, reckoned without a server."""
    version: dict[bytes, int] = {}
    for puts in rounds:
        for client in range(clients):
            for count in range(-(-puts // clients)):
                key = key_of(client, count)
                version[key] = version.get(key, 0) + 1
    digest = hashlib.sha256()
    for key in sorted(version):
        digest.update(key + b" %d\n" % version[key])
    return digest.hexdigest()


@click.command()
@click.option("--rounds", type=click.IntRange(1), default=5, help="Load each server so often, and take the median.")
@click.option("--scale", type=click.FloatRange(0.1), default=1.0, help="Multiply the number of puts in a round.")
def main(rounds: int, scale: float) -> None:
    """Print the rate, the latency and the CPU time of both servers."""
    PUTS.update({clients: int(count * scale) for clients, count in PUTS.items()})
    click.echo(measure(rounds))


def measure(rounds: int) -> str:
    """Measure, and return the table."""
    if not shutil.which("etcd"):
        sys.exit("this benchmark needs etcd on PATH")
    servers = ["kubesim", "etcd"]
    loads: dict[tuple[str, int, bool], Load] = {}
    with ExitStack() as stack, tempfile.TemporaryDirectory() as folder:
        zygote = Zygote()
        stack.callback(zygote.close)
        for clients in PUTS:
            kinds = [(server, is_synced) for server in servers for is_synced in ((False, True) if clients == 128 else (False,))]
            benches = {}
            for server, is_synced in kinds:
                place = Path(folder) / f"{server}-{clients}-{is_synced}"
                place.mkdir()
                flags = {} if is_synced else {"unsafe_no_fsync": "true"}
                member = Debian(place, **flags) if server == "etcd" else Member(zygote, place, **flags)
                benches[server, is_synced] = Bench(member.start(), clients)
            for _ in range(rounds):  # one after the other, so that a busy minute is everybody's
                for bench in benches.values():
                    bench.round()
            digests = {bench.check() for bench in benches.values()}
            assert len(digests) == 1, f"the servers do not hold the same: {digests}"
            for (server, is_synced), bench in benches.items():
                loads[server, clients, is_synced] = bench.load()
                bench.member.kill()
        null = NullServer()
        stack.callback(null.close)
        layer = {clients: _null_cpu(null, clients) for clients in PUTS}
    return _grpc_table(loads, layer)


def _null_cpu(null: NullServer, clients: int) -> float:
    """The CPU time of a call that does nothing, over the same HTTP/2 and gRPC."""
    run(null.url, clients, PUTS[clients] // 4)
    found = []
    for _ in range(3):
        before = cpu_seconds(null.process)
        puts = run(null.url, clients, PUTS[clients])["puts"]
        found.append((cpu_seconds(null.process) - before) / puts)
    return statistics.median(found)


def _grpc_table(loads: dict[tuple[str, int, bool], Load], layer: dict[int, float]) -> str:
    rows = []
    for clients, is_synced in [*((clients, False) for clients in PUTS), (128, True)]:
        own, etcd = loads["kubesim", clients, is_synced], loads["etcd", clients, is_synced]
        name = f"{clients} client{'s' * (clients > 1)}, {'fsync, group commit' if is_synced else 'no fsync'}"
        rows.append([name, *_cells(own), f"{layer[clients] / own.cpu_seconds_per_put:.0%}", *_cells(etcd), figure(own.rate / etcd.rate)])
    costs = ("p99", "CPU per put")
    return markdown(("puts of 256 bytes", "kubesim/s", *costs, "of it HTTP/2 and gRPC", "etcd/s", *costs, "kubesim / etcd"), rows)


def _cells(load: Load) -> list[str]:
    return [figure(load.rate), f"{load.p99_seconds * 1e3:.1f} ms", f"{load.cpu_seconds_per_put * 1e6:.0f} µs"]
