"""``Quorum(debug=True)`` compares a large state rarely, to save memory, and still finds each wrong write."""

import tracemalloc

import pytest

from kubesim import Quorum
from kubesim.etcd import Put, requests
from kubesim.quorum import Broken


def filled_quorum():
    quorum = Quorum(seed=1, debug=True)
    client = quorum.client()
    for batch in range(20):
        client.txn(success=[Put(f"keys/{batch}/{number}", "x") for number in range(100)])
    return quorum, client


def test_a_wrong_write_is_found_before_a_compaction_can_drop_it(monkeypatch):
    quorum, client = filled_quorum()
    faulty_state = quorum._environment.member("etcd-2").state

    def execute(request, state, now_ns):
        return state.store.put(request.key, b"wrong" if state is faulty_state else request.value)

    with monkeypatch.context() as patch, pytest.raises(Broken, match=r"etcd-2.* writes .*wrong") as broken:
        patch.setattr(requests.Put, "execute", execute)
        client.put("counter", "1")
        quorum.run_for("1s")
    assert broken.value.rule == "K10"


@pytest.mark.slow
def test_few_copies_of_a_large_state_are_kept():
    """A copy for every eighth of these writes would take over 8 MB."""
    quorum, client = filled_quorum()
    tracemalloc.start()
    try:
        for _ in range(320):
            client.put("counter", "x")
        kept_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert kept_bytes < 4e6
    quorum.check()
