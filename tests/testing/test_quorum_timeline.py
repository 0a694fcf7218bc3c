"""A quorum's timeline shows where watches start and why they end, folds keep-alives, and has the verbs that ``faults=`` takes."""

import re
import time
from contextlib import closing, suppress

import pytest

from kubesim import Quorum
from kubesim.etcd import Compacted, Key, LeaseNotFound, Unavailable
from kubesim.quorum.checks.operations import describe
from kubesim.quorum.traffic import READ_VERBS, WRITE_VERBS
from kubesim.testing import Violation, explore_quorum
from kubesim.testing.quorum_timeline import timeline
from tests.quorum.test_aimed_faults import Gateway, encoded


@pytest.fixture
def quorum():
    with Quorum() as quorum:
        yield quorum


def lines_of(quorum):
    return [line.partition("  ")[2] or line for line in timeline(quorum, [])]


def test_a_watch_that_times_out_is_not_shown_as_cancelled(quorum):
    client = quorum.client("reader")
    quorum.isolate("reader")
    with pytest.raises(Unavailable):
        client.watch("a")
    assert [line for line in lines_of(quorum) if "watch" in line] == ["reader: watch 'a' does not start -> no member has responded"]


def test_a_watch_is_shown_long_after_its_start_and_ends_once(quorum):
    watch = quorum.client("reader").watch(prefix="a/")
    for number in range(20):
        quorum.client("writer").put(f"a/{number}", "")
    quorum.run_for("1s")
    watch.cancel()
    watch.cancel()
    lines = lines_of(quorum)
    assert lines[:2] == ["reader: watch ['a/', 'a0') starts at revision 2", "..."]
    assert lines[-1] == "reader: watch ['a/', 'a0') ends after revision 21 -> cancelled"
    assert sum("watch" in line for line in lines) == 2


def test_a_watch_of_a_compacted_revision_is_shown(quorum):
    client = quorum.client("reader")
    client.compact([client.put("a", "") for _ in range(3)][-1])
    with pytest.raises(Compacted):
        client.watch("a", revision=2).wait("1s")
    assert re.fullmatch(r"reader: watch 'a' .* -> Compacted \(revision 2 has been compacted.*", lines_of(quorum)[-1])


def test_only_consecutive_successful_keep_alives_are_folded(quorum):
    alice = quorum.client("alice")
    bob = quorum.client("bob")
    lease = alice.lease(5)
    for client in (alice, bob, alice):
        client.keep_alive(lease)
    quorum.run_for("10s")
    for _ in range(2):
        with suppress(LeaseNotFound):
            alice.keep_alive(lease)
    grant, folded, *late = lines_of(quorum)
    assert grant.startswith("alice: grant 5") and folded.startswith("alice (2), bob (1): keep-alive succeeds 3 times, until ")
    assert late == [f"alice: keep-alive {lease} -> 0"] * 2


def test_requests_have_the_verbs_of_faults(quorum):
    client = quorum.client()
    lease = client.lease(5)
    client.compact(client.put("a", ""))
    client.range(prefix="a")
    client.txn([Key("a").version == 1], [], [])
    client.delete("a")
    client.keep_alive(lease)
    client.time_to_live(lease)
    client.revoke(lease)
    verbs = [describe(each.request).split()[0] for each in quorum.history]
    assert verbs == ["grant", "put", "compact", "get", "get", "delete", "keep-alive", "time-to-live", "revoke"]


@pytest.mark.slow
def test_a_real_clients_watches_and_verbs_are_shown(quorum):
    def program():
        client = Gateway(quorum)
        client.post("lease/grant", TTL=5, ID=7)
        client.post("lease/revoke", ID=7)
        for _ in range(2):
            client.put("a", "")
        client.post("kv/range", key=encoded("a"))
        client.post("kv/deleterange", key=encoded("a"))
        client.post("kv/compaction", revision=4)
        for revision, line_count in ((2, 2), (0, 1)):
            with closing(client.lines("watch", create_request={"key": encoded("a"), "start_revision": revision})) as stream:
                for _ in range(line_count):
                    next(stream)
            time.sleep(1)

    quorum.serve("virtual").spawn(program, name="real").join()
    assert {describe(each.request).split()[0] for each in quorum.history} <= {*READ_VERBS, *WRITE_VERBS}
    assert [line.partition(" (")[0] for line in lines_of(quorum)[-4:]] == [
        "real: watch 'a' starts at revision 2",
        "real: watch 'a' ends after revision 1 -> Compacted",
        "real: watch 'a' starts at revision 5",
        "real: watch 'a' ends after revision 4 -> the connection was closed",
    ]


@pytest.mark.slow
def test_a_search_shows_the_watch_that_a_fault_ends():
    def scenario(quorum):
        seen = []

        def follow():
            watch = quorum.client().watch("a")
            with suppress(Compacted):
                seen.extend(watch.wait("1h"))
            time.sleep(86_400)

        quorum.spawn(follow, name="mirror")
        for number in range(30):
            quorum.client().put("b", str(number))
        quorum.client().put("a", "")
        quorum.run_until(lambda _: seen)

    with pytest.raises(Violation, match=r"(?s)mirror: watch 'a' starts at revision .*FAULT.*mirror: watch 'a' ends after .* -> Compacted"):
        explore_quorum(scenario, faults=["compaction:watch"], budget=0)
