"""A Store and a real etcd give the same answers to seeded random operations. ``KUBESIM_ETCD_OPERATIONS`` sets how many."""

import json
import os
import random
import shutil
import subprocess
import time
from base64 import b64decode, b64encode
from collections import Counter
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest

import kubesim
from kubesim.etcd import Delete, Get, Key, Put, Range, Txn
from kubesim.etcd.errors import status_of
from tests.ports import free_port

pytestmark = pytest.mark.slow

OPERATIONS = int(os.environ.get("KUBESIM_ETCD_OPERATIONS", "600"))
KEYS = (b"a", b"a/1", b"a/2", b"a0", b"b", b"b\xff", b"c", b"\xff")
PREFIXES = {b"a": b"b", b"a/": b"a0", b"b\xff": b"c"}  # with the end of their range
TARGETS = {"value": "VALUE", "version": "VERSION", "create_revision": "CREATE", "mod_revision": "MOD", "lease": "LEASE"}
RELATIONS = {"__eq__": "EQUAL", "__ne__": "NOT_EQUAL", "__lt__": "LESS", "__gt__": "GREATER"}


def free_url():
    return f"http://127.0.0.1:{free_port()}"


@pytest.fixture
def etcd(tmp_path):
    """A function that calls the JSON gateway of a new etcd."""
    if shutil.which("etcd") is None:
        pytest.skip("etcd is not installed")
    url, peer = free_url(), free_url()
    flags = f"--listen-client-urls {url} --advertise-client-urls {url} --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}"
    command = ["etcd", "--data-dir", tmp_path / "data", "--initial-cluster", f"default={peer}", *flags.split()]
    connection = HTTPConnection(url.removeprefix("http://"), timeout=60)

    def call(path, body):
        connection.request("POST", f"/v3/{path}", json.dumps(body, default=lambda data: b64encode(data).decode()))
        return json.loads(connection.getresponse().read())

    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process, closing(connection):
        try:
            for _ in range(600):
                with suppress(OSError):
                    if "header" in call("kv/range", {"key": b"a"}):
                        break
                connection.close()
                time.sleep(0.1)
            yield call
        finally:
            process.kill()


def fields(found):
    """A key-value of either side as a tuple."""
    if isinstance(found, dict):
        numbers = (int(found.get(name, 0)) for name in ("version", "create_revision", "mod_revision", "lease"))
        return b64decode(found["key"]), b64decode(found.get("value", "")), *numbers
    return found.key, found.value, found.version, found.create_revision, found.mod_revision, found.lease


class Drawn:
    """Draws each operation in both spellings: (method, arguments, options, etcd's request)."""

    def __init__(self, store):
        self.store, self.random, self.leases = store, random.Random(1), [7]

    def revision(self):
        return self.random.choice((0, 0, max(self.store.revision - self.random.randrange(-1, 12), 1)))

    def span(self):
        if self.random.random() < 0.5:
            prefix = self.random.choice(list(PREFIXES))
            return (), {"prefix": prefix}, {"key": prefix, "range_end": PREFIXES[prefix]}
        start, end = self.random.choice(KEYS), self.random.choice(KEYS)
        return (start, end), {}, {"key": start, "range_end": end}

    def selection(self):
        key = self.random.choice(KEYS)
        return self.span() if self.random.random() < 0.2 else ((key,), {}, {"key": key})

    def put(self, depth):
        key, value = self.random.choice(KEYS), self.random.choice((b"", b"1", b"2"))
        lease = self.random.choice((None, None, self.random.choice(self.leases[-3:])))
        return "put", (key, value), {"lease": lease}, {"key": key, "value": value, "lease": lease or 0}

    def get(self, depth):
        key, options = self.random.choice(KEYS), {"revision": self.revision()}
        return "get", (key,), options, {"key": key, **options}

    def range(self, depth):
        (arguments, options, request), more = self.span(), {"revision": self.revision(), "limit": self.random.randrange(3)}
        return "range", arguments, options | more, request | more

    def delete(self, depth):
        return "delete", *self.selection()

    def condition(self):
        arguments, options, request = self.selection()
        target, relation = self.random.choice(list(TARGETS)), self.random.choice(list(RELATIONS))
        operand = {"value": b"1", "version": self.random.randrange(3), "lease": self.leases[-1]}.get(target, self.revision())
        condition = getattr(getattr(Key(*arguments, **options), target), relation)(operand)
        return condition, {**request, "target": TARGETS[target], "result": RELATIONS[relation], target: operand}

    def txn(self, depth):
        conditions = [self.condition() for _ in range(self.random.randrange(3))]
        branches = [[self.operation(depth + 1) for _ in range(self.random.randrange(3))] for _ in range(2)]
        mine = [[CLASSES[name](*arguments, **options) for name, arguments, options, _ in branch] for branch in branches]
        success, failure = ([{f"request_{NAMES[name]}": request} for name, _, _, request in branch] for branch in branches)
        request = {"compare": [theirs for _, theirs in conditions], "success": success, "failure": failure}
        return "txn", ([each for each, _ in conditions], *mine), {}, request

    def operation(self, depth=0):
        kinds = [self.put, self.put, self.put, self.get, self.range, self.delete, *[self.txn] * (3, 1, 0)[depth]]
        return self.random.choice(kinds)(depth)


CLASSES = {"put": Put, "get": Get, "range": Range, "delete": Delete, "txn": Txn}
NAMES = {"put": "put", "get": "range", "range": "range", "delete": "delete_range", "txn": "txn"}


def assert_equal(result, response):
    """Compare a result of the Store with etcd's response to the same operation."""
    records = [fields(each) for each in response.get("kvs", ())]
    if isinstance(result, kubesim.etcd.TxnResult):
        assert (result.succeeded, result.revision) == (response.get("succeeded", False), int(response["header"].get("revision", 0)))
        for mine, wrapped in zip(result.results, response.get("responses", ()), strict=True):
            [(kind, theirs)] = wrapped.items()
            assert_equal(mine, {"deleted": 0, **theirs} if kind == "response_delete_range" else theirs)
    elif isinstance(result, int):
        assert result == int(response["deleted"] if "deleted" in response else response["header"]["revision"])
    elif isinstance(result, list):
        assert ([fields(each) for each in result], result.total) == (records, int(response.get("count", 0)))
        assert result.revision == int(response["header"]["revision"])
    else:
        assert ([] if result is None else [fields(result)]) == records


def test_a_store_answers_as_etcd_does(etcd):
    store, seen = kubesim.Store(), Counter()
    drawn = Drawn(store)
    for _ in range(OPERATIONS):
        roll = drawn.random.random()
        if roll < 0.03:
            drawn.leases.append(store.lease(3600))
            assert etcd("lease/grant", {"TTL": 3600, "ID": drawn.leases[-1]})["TTL"] == "3600"
            continue
        name, arguments, options, request = drawn.operation()
        path = f"kv/{NAMES[name].replace('_', '')}"
        if roll < 0.05:
            lease = drawn.random.choice(drawn.leases[-4:])
            name, arguments, options, path, request = "revoke", (lease,), {}, "lease/revoke", {"ID": lease}
        elif roll < 0.08:
            revision = drawn.revision() or store.revision
            name, arguments, options, path, request = "compact", (revision,), {}, "kv/compaction", {"revision": revision}
        response = etcd(path, request)
        try:
            result = getattr(store, name)(*arguments, **options)
        except kubesim.Error as error:
            assert status_of(error) == (response.get("code"), response.get("message")), request
            seen[type(error).__name__] += 1
        else:
            assert "header" in response and store.revision == int(response["header"]["revision"]), request
            assert_equal(result, {"deleted": 0, **response} if name == "delete" else response)
            seen[name] += 1
    assert seen.keys() >= {*NAMES, "revoke", "compact", "Compacted", "FutureRevision", "LeaseNotFound", "DuplicateKey"}, seen
