"""Who selects whom, and what that uses of a quota: everything that is kept by difference against a look at all objects."""

from functools import cache, partial, reduce
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from kubesim.api import quantity
from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import Selector, from_labels, from_object
from kubesim.apiserver.quota import covers, usage_of
from kubesim.apiserver.requests import WatchEvent
from kubesim.client.informer import Informer
from kubesim.client.owners import controller_uid_of
from kubesim.controllers.common.adoption import OwnerSelectors, orphans_by_label, selector_of
from kubesim.controllers.common.budget_members import BUDGETS, BudgetMembers
from kubesim.controllers.common.owned_pods import is_ready
from kubesim.controllers.common.quota_usage import QuotaUsage
from kubesim.controllers.common.service_endpoints import ServiceEndpoints
from kubesim.controllers.endpoints import AddressIndex, subsets_of
from kubesim.controllers.manager.view import Caches
from kubesim.kernel.time import SECOND, format_time

pytestmark = pytest.mark.slow

NAMESPACES, LABEL_KEYS, VALUES = st.sampled_from(("one", "two")), st.sampled_from("ab"), st.sampled_from("xy")
KEYS = st.sampled_from(("one/a", "one/b", "one/c", "two/a"))
LABELS = st.dictionaries(LABEL_KEYS, VALUES)
TERMS = st.fixed_dictionaries({"key": LABEL_KEYS, "operator": st.sampled_from(("In", "NotIn")), "values": st.lists(VALUES, min_size=1)})
KEY_TERMS = st.fixed_dictionaries({"key": LABEL_KEYS, "operator": st.sampled_from(("Exists", "DoesNotExist"))})
GIVEN_SELECTORS = st.fixed_dictionaries({"matchLabels": LABELS, "matchExpressions": st.lists(TERMS | KEY_TERMS, max_size=2)})
SELECTORS = st.none() | GIVEN_SELECTORS


@given(st.lists(st.tuples(st.integers(0, 5), st.booleans(), SELECTORS, st.none() | st.frozensets(NAMESPACES))), NAMESPACES, LABELS)
def test_an_index_finds_the_selectors_that_match(steps: list[Any], namespace: str, labels: dict[str, str]) -> None:
    index: SelectorIndex[int] = SelectorIndex()
    matching: dict[int, bool] = {}
    for key, goes, selector, namespaces in steps:
        matching.pop(key, None)
        if goes:
            index.remove(key)
        else:
            index.set(key, from_object(selector), namespaces)
            matching[key] = (namespaces is None or namespace in namespaces) and from_object(selector).matches(labels)
        assert index.selecting(namespace, labels) == tuple(key for key, matches in matching.items() if matches)


class Views(RuleBasedStateMachine):
    """Pods, Services, budgets and quotas come, change and go in any order."""

    def __init__(self) -> None:
        super().__init__()
        self.caches = Caches(cache(partial(Informer, None)))
        self.budgets, self.services = self.caches.derived(BudgetMembers), self.caches.derived(ServiceEndpoints)
        self.pods = self.caches.informer("pods").objects
        self.listings: dict[str, AddressIndex] = {}
        self.now_ns = 0

    def write(self, resource: str, key: str, metadata: Any = (), **parts: Any) -> None:
        """What is not given stays the very same object."""
        namespace, name = key.split("/")
        old = self.caches.get(resource, key) or {"metadata": {"namespace": namespace, "name": name, "uid": key}}
        new = {**old, "metadata": {**old["metadata"], **dict(metadata)}, **parts}
        self.caches.informer(resource).on_event(WatchEvent("MODIFIED", new, None, 0))

    def is_dying(self, key: str) -> bool:
        return "deletionTimestamp" in self.pods[key]["metadata"]

    def selected(self, owner: str, selector: Selector) -> set[str]:
        return {key for key, pod in self.pods.items() if key[:3] == owner[:3] and selector.matches(pod["metadata"]["labels"])}

    @rule(key=KEYS, labels=LABELS, memory=st.sampled_from(("0", "1Mi", "3M")), ready=st.booleans(), host=st.integers(8, 10))
    def pod(self, key: str, labels: dict[str, str], memory: str, ready: bool, host: int) -> None:
        spec = {"containers": [{"name": "main", "resources": {"requests": {"memory": memory}}}]}
        status = {"phase": "Running", "podIP": f"10.0.0.{host}", "conditions": [{"type": "Ready", "status": str(ready)}]}
        self.write("pods", key, {"labels": labels}, spec=spec, status=status)

    @rule(key=KEYS, labels=LABELS, how=st.integers(0, 3))
    def change_pod(self, key: str, labels: dict[str, str], how: int) -> None:
        deleted = {"deletionTimestamp": format_time(self.now_ns), "deletionGracePeriodSeconds": 1}
        adopted = {"ownerReferences": [{"uid": str(labels), "controller": True}]}
        changes = [{"status": {"phase": "Failed"}}, *({"metadata": each} for each in ({"labels": labels}, deleted, adopted))]
        if key in self.pods:
            self.write("pods", key, **changes[how])

    @rule(key=KEYS, labels=LABELS)
    def service(self, key: str, labels: dict[str, str]) -> None:
        self.write("services", key, spec={"selector": labels, "ports": [{"port": 80}]})

    @rule(key=KEYS, selector=SELECTORS)
    def budget(self, key: str, selector: Any) -> None:
        self.write(BUDGETS, key, spec={"selector": selector})

    @rule(key=KEYS, names=st.lists(st.sampled_from(("pods", "count/pods", "memory"))), scopes=st.sampled_from(([], ["BestEffort"])))
    def quota(self, key: str, names: list[str], scopes: list[str]) -> None:
        self.write("resourcequotas", key, spec={"hard": dict.fromkeys(names, "1"), "scopes": scopes})

    @rule(resource=st.sampled_from(("pods", "services", BUDGETS, "resourcequotas")), key=KEYS)
    def delete(self, resource: str, key: str) -> None:
        if old := self.caches.get(resource, key):
            self.caches.informer(resource).on_event(WatchEvent("DELETED", old, old, 0))

    @rule()
    def count_a_second_later(self) -> None:
        self.now_ns += SECOND
        for quota in self.caches.list("resourcequotas"):
            pods = [pod for pod in self.caches.list("pods", quota["metadata"]["namespace"]) if covers(quota, "pods", pod)]
            used = self.caches.derived(QuotaUsage).used(quota, ["pods"], self.now_ns)
            for name in quota["spec"]["hard"]:
                expected = reduce(quantity.add, [usage_of("pods", pod, self.now_ns).get(name, "0") for pod in pods], "0")
                assert quantity.compare(used[name], expected) == 0

    @rule()
    def list_addresses(self) -> None:
        for key, state in self.services.by_key.items():
            self.listings.setdefault(key, AddressIndex()).update(state, self.caches)
            (subset,) = subsets_of(self.listings[key].by_ports)[0] or [{}]
            living = sorted((self.pods[pod]["status"]["podIP"], pod) for pod in state.families["IPv4"].desired if not self.is_dying(pod))
            for field, ready in (("addresses", True), ("notReadyAddresses", False)):
                listed = [(address["ip"], address["targetRef"]["uid"]) for address in subset.get(field, ())]
                assert listed == [(ip, pod) for ip, pod in living if is_ready(self.pods[pod]) == ready]

    @invariant()
    def everybody_has_the_pods_that_match(self) -> None:
        for key, budget in self.caches.informer(BUDGETS).objects.items():
            members, pods = self.budgets.members[key], self.selected(key, from_object(budget["spec"]["selector"]))
            owners = {pod: controller_uid_of(self.pods[pod]) or "" for pod in pods}
            assert members.owners == owners == {pod: owner for owner, some in members.by_owner.items() for pod in some}
            assert members.healthy == {pod for pod in pods if is_ready(self.pods[pod]) and not self.is_dying(pod)}
        addressed = {key for key, pod in self.pods.items() if "podIP" in pod["status"]}
        wanted = {key: service["spec"]["selector"] for key, service in self.caches.informer("services").objects.items()}
        expected = {key: self.selected(key, from_labels(labels)) & addressed for key, labels in wanted.items() if labels}
        assert {key: set(state.families["IPv4"].desired) for key, state in self.services.by_key.items()} == expected


Views.TestCase.settings = settings(max_examples=100, stateful_step_count=50, deadline=None)
TestViews = Views.TestCase


CHANGES = st.tuples(st.sampled_from(("owners", "objects")), KEYS, st.booleans(), GIVEN_SELECTORS, LABELS, st.booleans())


@settings(max_examples=20, deadline=None)
@given(st.lists(CHANGES, min_size=40))
def test_owners_and_orphans_find_each_other(steps: list[Any]) -> None:
    caches = Caches(cache(partial(Informer, None)))
    caches.informer("objects").add_index("orphan", orphans_by_label)
    selectors = OwnerSelectors("owners", selector_of, caches)
    for resource, key, goes, selector, labels, is_owned in steps:
        namespace, name = key.split("/")
        references = [{"uid": "other", "controller": True}] if is_owned else []
        metadata = {"namespace": namespace, "name": name, "labels": labels, "ownerReferences": references}
        changed = {"metadata": metadata, "spec": {"selector": selector}}
        caches.informer(resource).on_event(WatchEvent("DELETED" if goes else "MODIFIED", changed, None, 0))
        for owner_key, owner in caches.informer("owners").objects.items():
            for object_key, obj in caches.informer("objects").objects.items():
                matches = owner_key[:3] == object_key[:3] and selector_of(owner).matches(obj["metadata"]["labels"])
                assert (owner_key in selectors.selecting(obj)) == matches
                assert (object_key in caches.orphans("objects", owner)) == (matches and not controller_uid_of(obj))
        assert set(selectors.selecting(changed)) <= caches.informer("owners").objects.keys()
