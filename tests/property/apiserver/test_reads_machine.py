"""A2: what a read may show, by its resourceVersion, its match and its pages, against the history of a namespace.

Nothing named: the present. "0": any state that there was. A version: not older, or with a match or a limit exactly that one; 410 when it is
compacted, 504 when it is yet to come. All pages show one state; a page that names a version is 400.
"""

from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import create, delete, get, list_, patch
from kubesim.apiserver.server import ApiServer
from kubesim.etcd.local import LocalEtcd
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MINUTE

State = dict[str, str]  # name -> value
NAMES = st.sampled_from("abcde")
RESOURCE, WHERE = "configmaps", "default"
MATCHES = st.sampled_from(("", "Exact", "NotOlderThan"))


def shown(items: Any) -> State:
    """A list as the model has it."""
    return {item["metadata"]["name"]: item["data"]["v"] for item in items}


class ReadsMachine(RuleBasedStateMachine):
    """``history`` holds the state after each revision that changed it."""

    @initialize()
    def start(self) -> None:
        self.kernel = Kernel()
        self.server = ApiServer(self.kernel, LocalEtcd(self.kernel))
        self.first = self.server.store.revision
        self.history: list[tuple[int, State]] = [(self.first, {})]
        self.count = 0
        self.pages: list[tuple[str, int, State]] = []  # continue token, revision, what was shown before

    def state_at(self, revision: int) -> State:
        """The state that a revision shows."""
        return next(state for changed, state in reversed(self.history) if changed <= revision)

    def compacted(self, revision: int) -> bool:
        """Whether a revision cannot be read any more."""
        return revision < self.server.store.compact_revision

    @rule(name=NAMES, deletes=st.booleans())
    def write(self, name: str, deletes: bool) -> None:
        state = dict(self.history[-1][1])
        self.count += 1
        if name not in state:
            state[name] = str(self.count)
            obj = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"v": state[name]}}
            self.server.call(create(RESOURCE, WHERE, obj))
        elif deletes:
            del state[name]
            self.server.call(delete(RESOURCE, WHERE, name))
        else:
            state[name] = str(self.count)
            self.server.call(patch(RESOURCE, WHERE, name, {"data": {"v": state[name]}}))
        self.history.append((self.server.store.revision, state))

    @rule(minutes=st.sampled_from((1, 6, 11)))
    def pass_time(self, minutes: int) -> None:
        self.kernel.run_due(self.kernel.now_ns + minutes * MINUTE)

    def _list(self, **options: Any) -> Any:
        try:
            return self.server.call(list_(RESOURCE, WHERE, **options))
        except ApiError as error:
            return error

    @rule(back=st.integers(-2, 12), match=MATCHES, limit=st.integers(0, 3), is_any=st.booleans())
    def read_at_a_version(self, back: int, match: str, limit: int, is_any: bool) -> None:
        head = self.server.store.revision
        version = 0 if is_any else max(head - back, self.first)
        options = {"resourceVersion": str(version), "limit": limit} | ({"resourceVersionMatch": match} if match else {})
        answer = self._list(**options)
        is_exact = match == "Exact" or (not match and limit > 0 and version > 0)
        if match == "Exact" and not version:
            assert answer.code == 422
        elif version > head:
            assert (answer.code, answer.reason) == (504, "Timeout")
            assert f"Too large resource version: {version}, current: {head}" in answer.message
        elif is_exact and self.compacted(version):
            assert (answer.code, answer.reason) == (410, "Expired")
        else:
            self._judge(answer, version, is_exact, limit)

    @rule(limit=st.integers(0, 3))
    def read_the_present(self, limit: int) -> None:
        self._judge(self._list(limit=limit), self.server.store.revision, True, limit)

    def _judge(self, answer: Any, version: int, is_exact: bool, limit: int) -> None:
        at = int(answer["metadata"]["resourceVersion"])
        assert at == version if is_exact else version <= at <= self.server.store.revision
        found, state = shown(answer["items"]), self.state_at(at)
        token = answer["metadata"].get("continue", "")
        assert found == {name: state[name] for name in sorted(state)[: limit if token else None]}
        if token:
            self.pages.append((token, at, found))

    @precondition(lambda self: self.pages)
    @rule(data=st.data(), limit=st.integers(0, 3), names_a_version=st.booleans())
    def turn_a_page(self, data: st.DataObject, limit: int, names_a_version: bool) -> None:
        token, at, before = self.pages.pop(data.draw(st.integers(0, len(self.pages) - 1)))
        if names_a_version:
            assert self._list(**{"continue": token, "resourceVersion": str(at)}).code == 400
            return
        answer = self._list(**{"continue": token, "limit": limit})
        if self.compacted(at):
            assert (answer.code, answer.reason) == (410, "Expired")
            return
        state, more = self.state_at(at), answer["metadata"].get("continue", "")
        found = before | shown(answer["items"])
        assert int(answer["metadata"]["resourceVersion"]) == at
        assert found == {name: state[name] for name in sorted(state)[: len(before) + limit if more else None]}
        if more:
            self.pages.append((more, at, found))

    @rule(name=NAMES, back=st.integers(-2, 12))
    def read_one(self, name: str, back: int) -> None:
        head, state = self.server.store.revision, self.history[-1][1]
        version = max(head - back, self.first)
        try:
            answer: Any = self.server.call(get(RESOURCE, WHERE, name, resourceVersion=str(version)))
        except ApiError as error:
            assert error.code == (504 if version > head else 404)
            assert version > head or name not in state
        else:
            assert answer["data"]["v"] == state[name]


ReadsMachine.TestCase.settings = settings(max_examples=100, stateful_step_count=40, deadline=None)
TestReads = pytest.mark.sampled(1 / 2)(ReadsMachine.TestCase)
