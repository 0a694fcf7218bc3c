"""The steps of test_quorum_machine.py for watches on a quorum without faults."""

from typing import NamedTuple

from kubesim.etcd import Put, Watch

KEYS = ("a/1", "a/2", "b")
SELECTIONS = ({"key": "a/1"}, {"key": "b"}, {"key": "quiet"}, {"prefix": "a/"}, {"prefix": ""})
FUTURE_REVISIONS_MAX = 3


class OpenWatch(NamedTuple):
    watch: Watch
    keys: list[str]
    start_revision: int
    first_stream: int


def stream_of(watch):
    """The public API hides that a watch resumes. Its client then opens a stream with a new ID."""
    return watch._feed._watch.stream


class HealthyWatches:
    def __init__(self, quorum, rng):
        self.quorum = quorum
        self.rng = rng
        self.writer = quorum.client()
        self.changes = []  # (revision, key)
        self.revision = self.writer.revision
        self.compact_revision = 1
        self.open = []

    def watch(self):
        rng = self.rng
        client = self.quorum.client(clientv3=rng.random() < 0.5)
        selection = rng.choice(SELECTIONS)
        start = rng.choice((0, rng.randint(self.compact_revision, self.revision + FUTURE_REVISIONS_MAX)))
        watch = client.watch(**selection, revision=start, require_leader=rng.random() < 0.5)
        keys = [selection["key"]] if "key" in selection else [key for key in (*KEYS, "quiet") if key.startswith(selection["prefix"])]
        self.open.append(OpenWatch(watch, keys, start or self.revision + 1, stream_of(watch)))

    def write(self):
        for _ in range(self.rng.choice((1, 5))):
            self.put(self.rng.sample(KEYS, self.rng.choice((1, 1, 2))))

    def put(self, keys):
        self.revision = self.writer.txn(success=[Put(key, "x") for key in keys]).revision
        self.changes += [(self.revision, key) for key in keys]

    def compact(self):
        if self.compact_revision < self.revision:
            self.compact_revision = self.rng.choice((self.revision, self.rng.randint(self.compact_revision + 1, self.revision)))
            self.writer.compact(self.compact_revision)

    def stay_quiet(self):
        self.quorum.run_for(self.rng.choice(("4s", "9s", "40s", "5m")))

    def check_streams(self):
        for each in self.open:
            assert stream_of(each.watch) == each.first_stream, f"the watch of {each.keys} has resumed"

    def check_events(self):
        """Each watch still delivers. One that has ended raises in ``poll``."""
        for _ in range(FUTURE_REVISIONS_MAX):
            self.put([*KEYS, "quiet"])
        self.quorum.run_for("1s")
        for each in self.open:
            expected = [(revision, key) for revision, key in self.changes if revision >= each.start_revision and key in each.keys]
            assert [(event.revision, event.key.decode()) for event in each.watch.poll()] == expected
