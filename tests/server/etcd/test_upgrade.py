"""A cluster can be upgraded one member at a time, since old and new members send the same messages and apply them alike."""

import pytest

from kubesim.etcd.errors import EtcdError
from kubesim.etcd.members.replicated import apply
from kubesim.etcd.state import State
from kubesim.etcd.wire.plain import pack, unpack

# Captured between members of 0.20.0.
SENT = {
    "vote": "09010e06074d7367566f74650381dce9e1affd86821103dfade6a5f1db94a8db0103020301030307000300030000010300000700",
    "append": (
        "09010e06064d73674170700381dce9e1affd86821103dfade6a5f1db94a8db0103020302030807010902050302030906066e6f726d616c0907020703"
        "03dfade6a5f1db94a8db0103f6bf96e10f03020b1922090a026b301201761807a2060b0882808080e0fee7ef960103dc020308030000010300000700"
    ),
    "ack": "09010e060a4d73674170705265737003dfade6a5f1db94a8db0103bf9ea49bbbf49f836403020300030407000300030000010300000700",
    "read": (
        "09010e06104d736752656164496e6465785265737003bf9ea49bbbf49f836403dfade6a5f1db94a8db0103020300030707010902050300030006066e"
        "6f726d616c070303bf9ea49bbbf49f83640399c096e10f030103000300030000010300000700"
    ),
    "renewal": "07030607666f727761726407020399c096e10f03010702060a6b6565705f616c6976650307",
    "renewed": "07030609666f7277617264656407020399c096e10f0301038407",
}
MESSAGES = {name: bytes.fromhex(text) for name, text in SENT.items()}


@pytest.mark.parametrize("name", MESSAGES)
def test_a_message_is_encoded_as_by_the_last_release(name):
    assert pack(unpack(MESSAGES[name])) == MESSAGES[name]


def test_the_messages_of_the_last_release_keep_their_meaning():
    vote, append, ack = (unpack(MESSAGES[name]) for name in ("vote", "append", "ack"))
    assert (vote.type, vote.term, vote.log_term, vote.index) == ("MsgVote", 2, 1, 3)
    assert (append.type, append.index, append.commit, append.entries[0].index) == ("MsgApp", 8, 8, 9)
    assert append.entries[0].data.request.message["put"] == {"key": b"k0", "value": b"v", "lease": 7}
    assert (ack.type, ack.index, ack.reject) == ("MsgAppResp", 4, False)
    assert unpack(MESSAGES["renewal"])[2] == ("keep_alive", 7)


def test_the_entries_that_etcd_3_7_answers_differently_change_no_state():
    state = State()
    state.auth.add_user("root", "")
    state.auth.grant_role("root", "root")
    state.auth.enable()
    before = pack(state.dump())
    assert apply(state, 0, {"auth_status": {}})["enabled"]
    puts = [{"request_put": {"key": b"a"}}, {"request_put": {"key": b"b", "lease": 7, "ignore_value": True}}]
    with pytest.raises(EtcdError, match="lease not found"):
        apply(state, 0, {"txn": {"success": puts}, "header": {"username": "root", "auth_revision": state.auth.revision}})
    assert pack(state.dump()) == before
