"""``explore(edits=True)``: the end state has to depend on the final inputs, and not on their history."""

import hashlib
from functools import partial

import pytest

from kubesim.testing import Violation, builders, explore
from tests.testing.controllers import kit
from tests.testing.controllers.kit import ensure, for_site, make, set_status, site, story, violation

pytestmark = pytest.mark.slow

KEY = make("Secret", "key")
LATE_KEY = "history/Secret/default/key/created-last"
LONG_NAME = "history/Site/default/blog/long-name"


def every_site(client, _):
    return [(each["metadata"]["namespace"], kit.name_of(each)) for each in client.list("Site")]


def findings_of(scenario, **options):
    """Return by name the report of each finding. A search without any must have no warning either."""
    try:
        coverage = explore(scenario, edits=True, **options)
    except Violation as found:
        return {each.name: str(each) for each in found.findings}
    assert not coverage.warnings
    return {}


@for_site
def needs_key(client, owner):
    if client.get("Secret", "key"):
        ensure(client, make("ConfigMap", "page", owner))


@pytest.mark.parametrize("edits", [True, ["*", "history"]])
def test_an_input_that_nothing_watches_is_a_finding(edits):
    found = violation(story(needs_key, KEY, site()), edits=edits)
    assert [each.name for each in found.findings] == [LATE_KEY]
    assert "ConfigMap default/page: expected 1, found 0" in str(found)
    assert found.coverage.histories == {"compared": 4}
    assert found.coverage.runs == 4 + found.coverage.edits.total()


def test_a_history_fails_alone_and_in_its_replay():
    scenario = story(needs_key, KEY, site())
    found = violation(scenario, edits="history")
    assert found.name == LATE_KEY
    assert violation(scenario, replay=found.replay).name == LATE_KEY
    assert explore(story(needs_key, KEY, site(), watches={"Secret": every_site}), replay=found.replay).passed == 1


def test_a_history_can_be_accepted():
    assert not findings_of(story(needs_key, KEY, site()), accept=LATE_KEY)


@pytest.mark.parametrize("way", ["resync", "retry"])
def test_an_operator_that_catches_up_by_itself_passes(way):
    def reconcile(client, namespace, name):
        if way == "retry" and not client.get("Secret", "key"):
            raise RuntimeError("no key yet")
        needs_key(client, namespace, name)
        return "45m" if way == "resync" else None

    covered = explore(story(reconcile, KEY, site(), make("Secret", "later")), edits="history")
    assert covered.passed == covered.runs


@pytest.mark.parametrize("status", [{"phase": "Failed"}, {"error": "no key"}])
def test_a_refusal_in_the_status_skips_the_history(status):
    @for_site
    def reconcile(client, owner):
        if client.get("Secret", "key"):
            ensure(client, make("ConfigMap", "page", owner))
        else:
            set_status(client, owner, **status)

    covered = explore(story(reconcile, KEY, site()), edits="history")
    assert "Secret/key is created last (the operator refuses it" in covered.unchecked["skipped-histories"]


def test_a_sample_that_only_stays_pending_is_found():
    @for_site
    def reconcile(client, owner):
        set_status(client, owner, phase="Ready" if client.get("Secret", "key") else "Pending")

    assert list(findings_of(story(reconcile, KEY, site()))) == [LATE_KEY]


@pytest.mark.parametrize("identity", [kit.name_of, kit.uid_of])
def test_a_recreated_namespace_has_to_be_set_up_again(identity):
    class Reconciler:
        def __init__(self):
            self.done = set()

        def reconcile(self, client, namespace, name):
            team = client.get("Namespace", "team")
            if team and identity(team) not in self.done:
                client.create(builders.config_map("welcome") | {"metadata": {"name": "welcome", "namespace": "team"}})
                self.done.add(identity(team))

    scenario = story(Reconciler, builders.namespace("team"), site(), watches={"Namespace": every_site})
    assert list(findings_of(scenario, accept="leak")) == ["history/Namespace/team/recreated"] * (identity is kit.name_of)


def test_what_is_derived_from_a_uid_may_differ():
    @for_site
    def reconcile(client, owner):
        digest = hashlib.sha256(kit.uid_of(owner).encode()).hexdigest()
        ensure(client, make("ConfigMap", f"page-{digest[:8]}", owner, data={"id": digest[8:]}))

    assert not findings_of(story(reconcile, KEY, site()))


@pytest.mark.parametrize("insists", [True, False])
def test_a_finalizer_has_to_cope_with_a_deleted_input_and_namespace(insists):
    @for_site
    def reconcile(client, owner):
        if not kit.is_deleted(owner):
            kit.set_finalizers(client, owner, kit.FINALIZER)
        elif client.get("Secret", "key", "team") or not insists:
            kit.set_finalizers(client, owner)

    inputs = [each | {"metadata": {"name": kit.name_of(each), "namespace": "team"}} for each in (KEY, site())]
    expected = ["history/Namespace/team/deleted-first", "history/Secret/team/key/deleted-first"]
    assert list(findings_of(story(reconcile, builders.namespace("team"), *inputs))) == expected * insists


@for_site
def labelling(client, owner):
    ensure(client, make("ConfigMap", "page", owner, labels={"site": f"default.{kit.name_of(owner)}"}))


def test_a_long_name_shows_the_refused_write():
    assert "must be no more than 63" in findings_of(story(labelling))[LONG_NAME]


def test_a_long_name_shows_why_a_workload_gets_no_pod():
    @for_site
    def reconcile(client, owner):
        name = kit.name_of(owner)
        spec = builders.deployment("db", 1)["spec"]
        ensure(client, make("StatefulSet", name, owner, "apps/v1", spec={key: spec[key] for key in ("selector", "template")}))

    assert "last FailedCreate Event: Create Pod" in findings_of(story(reconcile))[LONG_NAME]


@pytest.mark.parametrize(("length", "expected"), [(55, []), (56, [LONG_NAME])])
def test_a_name_is_only_as_long_as_the_schema_allows(length, expected):
    definition = kit.definition()
    metadata = {"type": "object", "properties": {"name": {"type": "string", "maxLength": length}}}
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"metadata": metadata}
    assert list(findings_of(story(labelling, definition, site()))) == expected


def test_an_input_that_is_named_after_the_sample_skips_the_long_name():
    @for_site
    def reconcile(client, owner):
        if client.get("Secret", kit.name_of(owner)):
            ensure(client, make("ConfigMap", "page", owner))

    covered = explore(story(reconcile, make("Secret", "blog"), site(), watches={"Secret": every_site}), edits="history")
    assert "only under its own name" in covered.unchecked["skipped-histories"]


@pytest.mark.parametrize("retries", [True, False])
def test_a_kopf_operator_keeps_its_own_roles_in_every_history(retries):
    kopf = pytest.importorskip("kopf")
    client = pytest.importorskip("kubernetes.client")

    def publish(body, logger, **_):
        with client.ApiClient() as connection:
            api = client.CoreV1Api(connection)
            if api.list_namespaced_secret("default").items:
                api.create_namespaced_config_map("default", make("ConfigMap", "page", body))
            elif retries:
                raise kopf.TemporaryError("no key yet")
            else:
                logger.error("there is no key")

    def scenario(cluster):
        rules = [{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}]
        role = make("ClusterRole", "all", version="rbac.authorization.k8s.io/v1", rules=rules)
        cluster.apply(kit.definition(), KEY)
        cluster.add_operator(lambda: kopf.on.create("sites", id="publish")(publish), service_account="system/keeper", role=role)
        cluster.apply(site())

    found = findings_of(scenario)
    assert list(found) == ([] if retries else [LATE_KEY])
    assert retries or "there is no key" in found[LATE_KEY]


@pytest.mark.parametrize(
    ("error", "expected"), [(ZeroDivisionError, ["crash/Site/blog/spec.size"]), (ValueError, ["failing/Site/blog/spec.size"])]
)
def test_a_crash_on_a_drawn_value_is_told_from_other_endless_failures(error, expected):
    @for_site
    def reconcile(client, owner):
        if owner["spec"].get("size") == 2:
            raise error("planted")
        ensure(client, make("ConfigMap", "page", owner))
        client.patch("ConfigMap", "page", {"data": {"spec": str(owner["spec"])}})

    assert list(explore(story(reconcile, site(size=1)), edits="spec.size").warnings) == expected


@pytest.mark.parametrize(("prefix", "expected"), [("", []), ("site-", [LONG_NAME])])
def test_an_input_that_mentions_the_sample_gets_the_long_name_too(prefix, expected):
    @for_site
    def reconcile(client, owner):
        published = client.get("ConfigMap", "published")
        if published and published["data"]["site"] == kit.name_of(owner):
            ensure(client, make("Secret", "page", owner, labels={"site": prefix + kit.name_of(owner)}))

    published = make("ConfigMap", "published", data={"site": "blog"})
    covered = explore(story(reconcile, published, site(), watches={"ConfigMap": every_site}), edits=True, accept=expected)
    assert list(covered.accepted) == expected
    assert "skipped-histories" not in covered.unchecked


@pytest.mark.parametrize("is_patched", [True, False])
def test_a_default_from_before_an_input_came_is_no_finding(is_patched):
    """The container is created with the tag "latest", and so keeps ``imagePullPolicy: Always``."""

    @for_site
    def reconcile(client, owner):
        container = {"name": "main", "image": "web:1" if client.get("Secret", "key") else "web:latest"}
        template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}}
        spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
        ensure(client, make("Deployment", "web", owner, "apps/v1", spec=spec))
        if is_patched:
            client.patch("Deployment", "web", {"spec": {"template": template}}, patch_type="strategic")

    scenario = story(reconcile, KEY, site(), watches={"Secret": every_site})
    if is_patched:
        covered = explore(scenario, edits="history")
        assert covered.passed == covered.runs
    else:
        found = violation(scenario, edits="history")
        assert found.name == LATE_KEY
        assert "expected 'web:1', found 'web:latest'" in str(found)


def test_a_kind_of_the_kubernetes_project_can_be_searched():
    definition = kit.definition()
    definition["metadata"] = {"name": "sites.web.k8s.io", "annotations": {"api-approved.kubernetes.io": "unapproved"}}
    definition["spec"]["group"] = "web.k8s.io"

    def scenario(cluster):
        cluster.apply(definition, site() | {"apiVersion": "web.k8s.io/v1"})
        cluster.add_controller("Site", for_site(partial(set_status, seen=True)))
        cluster.run_until_converged()

    assert explore(scenario, edits="history").histories == {"compared": 2}
