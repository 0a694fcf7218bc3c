"""``explore(edits=True)``: an edit has to end as a new object does, and a deletion has to leave nothing."""

import base64
import secrets

import pytest

from kubesim.testing import NoVerdict, builders, explore
from kubesim.testing.exploration.edits.drawing import Drawing
from kubesim.testing.exploration.scenario_file import read_scenario_file
from kubesim.testing.search.difference import PrintedDifference
from tests.testing.controllers import kit
from tests.testing.controllers.kit import ensure, for_site, make, set_status, site, story, violation


def sync(client, wanted, *fields):
    found = ensure(client, wanted)
    if any(found.get(each) != wanted[each] for each in fields):
        client.update({**found, **{each: wanted[each] for each in fields}})


def settings(owner):
    return make("ConfigMap", "settings", owner, data={"site": "blog", **{key: str(value) for key, value in owner["spec"].items()}})


@for_site
def faithful(client, owner):
    sync(client, settings(owner), "data")


@for_site
def ignoring(client, owner):
    ensure(client, settings(owner))


@pytest.mark.slow
def test_an_ignored_edit_is_found_the_right_way_round_and_replayed():
    scenario = story(ignoring, site(image="web:1"))
    [found] = violation(scenario, edits="spec.image").findings
    assert (found.name, found.edits) == ("edit/ConfigMap/data", ["spec.image of Site/blog"])
    assert found.as_dict()["run_number"] == 1
    assert violation(scenario, replay=found.replay).differences == found.differences
    changed = violation(scenario, replay="v1:0+edit,Site/blog,,spec.image,1")
    assert changed.differences[0].fields == [("data.image", "'web:2'", "'web:1'")]
    assert explore(scenario, edits=True, accept=found.name).accepted == {found.name: 2}
    assert explore(story(faithful, site(image="web:1")), replay=found.replay).passed == 2  # also the other edit of that field


@pytest.mark.slow
def test_a_faithful_controller_passes_and_a_search_with_faults_suggests_edits():
    scenario = story(faithful, site(image="web:1", size=1))
    covered = explore(scenario, edits=True)
    assert (covered.edits, covered.unchecked) == ({"deletion": 1, "compared": 4}, {})
    assert "--edits" in kit.without_runs(scenario).unchecked["edits"]


@pytest.mark.slow
@pytest.mark.parametrize("edits", ["deletion", "spec.size"])
def test_a_failure_with_another_seed_is_named_even_if_no_object_differs(edits):
    @for_site
    def constant(client, owner):
        ensure(client, make("ConfigMap", "settings", owner))

    def scenario(cluster):
        assert cluster.config.seed == 0
        story(constant, site(size=1))(cluster)

    try:
        covered = explore(scenario, edits=edits, ignore="Site")
    except NoVerdict as error:
        covered = error.coverage
    assert "scenario/without-faults" in covered.unchecked


@pytest.mark.slow
def test_a_behavior_adds_no_run():
    scenario = story(faithful, site(image="web:1"))

    def with_behavior(cluster):
        cluster.apply(make("Behavior", "slow", version="kubesim.dev/v1alpha1", spec={"readyAfter": "20s"}))
        scenario(cluster)

    assert explore(with_behavior, edits=True).passed == explore(scenario, edits=True).passed


@pytest.mark.slow
def test_the_printed_scenario_repeats_the_finding(tmp_path):
    found = violation(story(ignoring, site(image="web:1", size=1)), edits="spec.size")
    (tmp_path / "kept.yaml").write_text(found.scenario)
    file = read_scenario_file(str(tmp_path / "kept.yaml"))
    again = violation(lambda cluster: file.play(lambda _: cluster.add_controller("Site", ignoring), cluster), edits=file.edits)
    assert again.differences[0].fields == found.differences[0].fields


@pytest.mark.slow
@pytest.mark.parametrize("prunes", [True, False])
def test_a_child_that_is_no_longer_wanted_has_to_go(prunes):
    @for_site
    def reconcile(client, owner):
        ensure(client, make("Secret", "always", owner))
        if owner["spec"].get("cache"):
            ensure(client, make("ConfigMap", "cache", owner))
        elif prunes and client.get("ConfigMap", "cache"):
            client.delete("ConfigMap", "cache")

    scenario = story(reconcile, site(cache=False))
    if prunes:
        assert explore(scenario, edits=True).edits == {"deletion": 1, "compared": 1, "without effect": 1}
    else:
        assert violation(scenario, edits=True).name == "edit/ConfigMap/extra"


@pytest.mark.slow
@pytest.mark.parametrize("enabled", [True, False])
def test_a_deletion_has_to_leave_nothing_that_was_made_for_the_sample(enabled):
    @for_site
    def reconcile(client, owner):
        ensure(client, make("Secret", "owned", owner))
        if owner["spec"].get("cache"):
            ensure(client, make("ConfigMap", "unrelated-name"))
        elif client.get("ConfigMap", "unrelated-name"):
            client.delete("ConfigMap", "unrelated-name")

    found = violation(story(reconcile, site(cache=enabled)), edits=True)
    assert found.coverage.failed == {"leak/ConfigMap/extra": 1}
    assert '"cache":true' in found.scenario and "- delete: " in found.scenario


@pytest.mark.slow
def test_a_field_that_keeps_a_child_or_that_the_operator_writes_back_is_no_finding():
    @for_site
    def reconcile(client, owner):
        if kit.is_deleted(owner):
            if not owner["spec"].get("retain") and client.get("Secret", "data"):
                client.delete("Secret", "data")
            return kit.set_finalizers(client, owner)
        if not owner["metadata"].get("finalizers"):  # as Go's omitempty does
            kit.set_finalizers(client, {**owner, "spec": {key: value for key, value in owner["spec"].items() if value}}, kit.FINALIZER)
        return ensure(client, make("Secret", "data"))

    with pytest.raises(NoVerdict, match="2 without effect"):
        explore(story(reconcile, site(retain=False)), edits=True)


@pytest.mark.slow
@pytest.mark.parametrize("from_the_start", [True, False])
def test_a_generated_password_is_no_finding(from_the_start):
    @for_site
    def reconcile(client, owner):
        sync(client, settings(owner), "data")
        if owner["spec"].get("auth"):
            ensure(client, make("Secret", "admin", owner, data={"password": base64.b64encode(secrets.token_hex().encode()).decode()}))
        elif client.get("Secret", "admin"):
            client.delete("Secret", "admin")

    assert explore(story(reconcile, site(auth=from_the_start, size=1)), edits=True).edits["compared"] >= 3


@pytest.mark.slow
def test_status_and_labels_that_stay_are_only_counted_and_a_pause_is_no_finding():
    @for_site
    def reconcile(client, owner):
        if owner["spec"].get("paused"):
            return
        found = ensure(client, make("ConfigMap", "labelled", owner))
        if "team" in owner["spec"]:
            client.patch("ConfigMap", kit.name_of(found), {"metadata": {"labels": {"team": owner["spec"]["team"]}}})
        set_status(client, owner, first=owner.get("status", {}).get("first", str(owner["spec"])))

    covered = explore(story(reconcile, site(team="a", paused=False)), edits=True)
    assert covered.unchecked["history"].startswith("2 edit(s)")


@pytest.mark.slow
def test_an_operator_that_fails_only_after_the_edit_is_found():
    @for_site
    def reconcile(client, owner):
        sync(client, {**settings(owner), "immutable": True}, "data")

    found = violation(story(reconcile, site(size=1)), edits="spec.size")
    assert found.name == "failing/Site/blog/spec.size" and "immutable" in found.summary


@pytest.mark.slow
def test_without_a_compared_edit_there_is_no_verdict():
    definition = kit.definition()
    size = {"type": "integer", "x-kubernetes-validations": [{"rule": "self == oldSelf"}]}
    spec = {"type": "object", "required": ["size", "mode"], "properties": {"size": size, "mode": {"type": "string", "enum": ["a", "b"]}}}
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = {"type": "object", "properties": {"spec": spec}}

    @for_site
    def reconcile(client, owner):
        sync(client, settings(owner), "data")
        return {"a": None}[owner["spec"]["mode"]]

    def scenario(cluster):
        cluster.apply(definition, site(size=1, mode="a"))
        cluster.add_controller("Site", reconcile)

    with pytest.raises(NoVerdict, match="no edit could be compared") as caught:
        explore(scenario, edits=True)
    assert caught.value.coverage.edits == {"deletion": 1, "immutable": 1, "skipped": 1}


@pytest.mark.slow
def test_an_operator_that_is_only_late_passes():
    class Late:
        seen = None

        def reconcile(self, client, namespace, name):
            owner = client.get("Site", name, namespace)
            is_waiting = owner and self.seen not in (None, owner["spec"])
            self.seen = owner and owner["spec"]
            return "30m" if is_waiting else faithful(client, namespace, name)

    assert explore(story(Late, site(size=1)), edits=True).edits == {"deletion": 1, "compared": 2}


@pytest.mark.slow
def test_an_own_edit_that_is_ignored_is_a_warning_and_decides_the_expected_side():
    scenario = story(ignoring, site(image="web:1"), site(image="web:2"))
    assert "web:2" in explore(scenario, faults="restart", budget=0).warnings["edit/ConfigMap.data.image"]
    assert violation(scenario, faults="pause").differences[0].fields == [("data.image", "'web:2'", "'web:1'")]


@pytest.mark.parametrize(
    ("options", "message"),
    [({"edits": "spec.nothing"}, "no field"), ({"edits": True, "faults": "crash"}, "without faults"), ({"edits": site()}, "object")],
)
def test_wrong_arguments_are_refused(options, message):
    with pytest.raises(ValueError, match=message):
        explore(story(faithful, site(size=1)), **options)


@pytest.mark.slow
def test_workers_find_the_same():
    scenario = story(ignoring, site(size=1))
    assert str(violation(scenario, edits=True, workers=2)) == str(violation(scenario, edits=True))


@pytest.mark.parametrize(
    ("schema", "value", "expected"),
    [
        ({}, "1Gi", "2Gi"),
        ({}, "30d", "31d"),
        ({}, "c2VjcmV0", "MnNlY3JldA=="),
        ({"enum": ["a", "b"]}, "a", "b"),
        ({}, True, False),
        ({"properties": {"maxUnavailable": {"x-kubernetes-int-or-string": True}}}, {}, {"maxUnavailable": 2}),
        ({"properties": {"size": {"x-kubernetes-int-or-string": True, "pattern": "^[0-9]"}}}, {}, {"size": "2Gi"}),
        ({"properties": {"limits": {"additionalProperties": {"type": "string"}}}}, {}, {"limits": {"cpu": "200m"}}),
        ({"properties": {"tlsSecretName": {"type": "string"}}}, {}, {"tlsSecretName": "cert"}),
        ({"properties": {"tls": {"type": "object", "required": ["on"], "properties": {"on": {"type": "boolean"}}}}},
         {}, {"tls": {"on": True}}),
        ({"properties": {"hostPID": {"type": "boolean"}, "dnsPolicy": {}, "containers": {}}, "required": ["containers"]},
         {"containers": [{"image": "a:1"}]}, {"containers": [{}]}),
    ],
)  # fmt: skip
def test_the_first_drawn_value(schema, value, expected):
    assert next(Drawing({"Secret": ["cert"]}).changes(schema, value, [])).values[0] == expected


def test_the_values_of_other_samples_come_first():
    *_, change = Drawing({}).changes({}, {"mode": "fast"}, [{"mode": "safe"}])
    assert change.values[0] == {"mode": "safe"}


@pytest.mark.slow
@pytest.mark.parametrize("holds", [lambda sizes: sizes[-1] != 2, lambda sizes: len(set(sizes)) == 1, lambda sizes: sizes[-1] is not None])
def test_an_assertion_fails_the_search_in_a_new_cluster_after_an_edit_and_after_the_deletion(holds):
    class Asserting:
        def __init__(self):
            self.sizes = []

        def reconcile(self, client, namespace, name):
            owner = client.get("Site", name, namespace)
            self.sizes.append(owner and owner["spec"].get("size", 0))
            assert holds(self.sizes), "planted"
            faithful(client, namespace, name)

    scenario = story(Asserting, site(size=1))
    [found] = violation(scenario, edits=True, accept="history").findings
    assert found.oracle == "scenario" and "planted" in found.summary
    assert violation(scenario, replay=found.replay).name == found.name


@pytest.mark.slow
def test_an_old_job_may_stay_unless_the_field_has_no_other_effect():
    @for_site
    def reconcile(client, owner):
        spec = owner["spec"]
        container = {"name": "init", "image": spec.get("image", "web"), "args": [spec.get("source", "")]}
        template = {"spec": {"restartPolicy": "Never", "containers": [container]}}
        ensure(client, make("Job", "init", owner, "batch/v1", spec={"template": template}))
        sync(client, make("ConfigMap", "settings", owner, data={"image": container["image"]}), "data")

    scenario = story(reconcile, site(image="web:1", source="dump-1"))
    assert "old Jobs" in explore(scenario, edits="spec.image").unchecked["history"]
    assert violation(scenario, edits="spec.source").name == "edit/Job/spec.template.spec.containers.args"


def test_a_cluster_scoped_child_of_a_namespaced_sample_is_a_leak():
    @for_site
    def reconcile(client, owner):
        ensure(client, make("ClusterRole", "reader", owner, "rbac.authorization.k8s.io/v1"))

    found = violation(story(reconcile, site()), edits="deletion")
    assert [each.name for each in found.findings] == ["invalid-owner/ClusterRole", "leak/ClusterRole/extra"]


@pytest.mark.slow
def test_a_job_beside_a_long_running_workload_may_run_only_once():
    @for_site
    def reconcile(client, owner):
        container = {"name": "init", "image": "web", "args": [owner["spec"].get("source", "")]}
        ensure(
            client,
            make("Job", "init", owner, "batch/v1", spec={"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}}),
        )
        ensure(client, make("Deployment", "web", owner, "apps/v1", spec=builders.deployment()["spec"]))

    assert "old Jobs" in explore(story(reconcile, site(source="dump-1")), edits="spec.source").unchecked["history"]


@pytest.mark.slow
@pytest.mark.parametrize("grows", [True, False])
def test_a_claim_has_to_grow_and_need_not_shrink(grows):
    @for_site
    def reconcile(client, owner):
        resources = {"requests": {"storage": owner["spec"].get("storage", "1Gi")}}
        found = ensure(
            client, make("PersistentVolumeClaim", "data", owner, spec={"accessModes": ["ReadWriteOnce"], "resources": resources})
        )
        if grows and found["spec"]["resources"]["requests"]["storage"] < resources["requests"]["storage"]:
            client.patch("PersistentVolumeClaim", kit.name_of(found), {"spec": {"resources": resources}})

    def scenario(cluster):
        metadata = {"name": "growing", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        [default] = cluster.list("StorageClass")
        cluster.delete("StorageClass", kit.name_of(default))
        kind = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass"}
        cluster.apply({**kind, "metadata": metadata, "provisioner": default["provisioner"], "allowVolumeExpansion": True})
        story(reconcile, site(storage="1Gi"))(cluster)

    if grows:
        assert explore(scenario, edits="spec.storage").edits["compared"] == 1
    else:
        [difference] = violation(scenario, edits="spec.storage").differences
        assert difference.fields == [("spec.resources.requests.storage", "'2Gi'", "'1Gi'")]


@pytest.mark.slow
def test_the_edits_of_a_template_that_reach_no_existing_child_are_one_finding():
    @for_site
    def reconcile(client, owner):
        flavor = client.get("Flavor", "small") or {"spec": {}}
        for key, value in flavor["spec"].items():
            ensure(
                client,
                make("ConfigMap" if key == "cpu" else "Secret", key, owner, data={"value": base64.b64encode(str(value).encode()).decode()}),
            )

    def scenario(cluster):
        definition = kit.definition()
        definition["metadata"]["name"] = "flavors.example.com"
        definition["spec"]["names"] = {"kind": "Flavor", "plural": "flavors"}
        cluster.apply(
            definition, {"apiVersion": "example.com/v1", "kind": "Flavor", "metadata": {"name": "small"}, "spec": {"cpu": 1, "disk": 1}}
        )
        story(reconcile, site())(cluster)

    found = violation(scenario, edits=["spec.cpu", "spec.disk"])
    assert found.coverage.failed == {"edit/Flavor/not-propagated": 4}


@pytest.mark.slow
def test_an_edit_that_is_applied_exactly_takes_one_cluster():
    def count_runs(fields):
        clusters = []
        explore(lambda cluster: [clusters.append(cluster), story(faithful, site(a=1, b=1))(cluster)], edits=fields)
        return len(clusters)

    assert count_runs(["spec.a", "spec.b"]) - count_runs("spec.a") == 2  # spec.b is changed, and removed


@pytest.mark.slow
def test_an_object_of_another_kind_may_have_the_name_of_the_sample():
    scenario = story(ignoring, make("Secret", "blog"), site(image="web:1"))
    assert violation(scenario, edits=True).findings[0].edits == ["spec.image of Site/blog"]


@pytest.mark.slow
def test_a_missing_container_is_named_as_one_field():
    @for_site
    def reconcile(client, owner):
        names = ["web", "proxy"] if owner["spec"].get("proxy") else ["web"]
        ensure(client, make("Pod", "web", owner, spec={"containers": [{"name": name, "image": name} for name in names]}))

    assert violation(story(reconcile, site(proxy=False)), edits=True).name == "edit/Pod/spec.containers"


@pytest.mark.slow
@pytest.mark.parametrize("error", [KeyError, ValueError])
def test_a_crash_for_want_of_an_optional_field_is_a_finding_and_a_refusal_is_not(error):
    @for_site
    def reconcile(client, owner):
        if "colour" not in owner["spec"]:
            raise error("colour")
        sync(client, settings(owner), "data")

    definition = kit.definition()
    spec = {"type": "object", "properties": {"colour": {"type": "string"}}}
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"spec": spec}
    scenario = story(reconcile, definition, site(colour="red"))
    if error is KeyError:
        assert violation(scenario, edits="spec.colour").name == "failing/Site/blog/spec.colour"
    else:
        assert explore(scenario, edits="spec.colour").edits == {"skipped": 1, "compared": 1}


@pytest.mark.slow
@pytest.mark.parametrize("follows", [True, False])
def test_a_kind_that_only_feeds_the_children_of_another_is_edited(follows):
    @for_site
    def reconcile(client, owner):
        style = make("ConfigMap", "style", owner, data={"themes": str([each["spec"] for each in client.list("Theme")])})
        sync(client, style, "data" if follows else "kind")
        return "1m"

    theme = make("Theme", "dark", version="example.com/v1", spec={"colour": "red"})
    scenario = story(reconcile, kit.definition("Theme"), theme, site())
    if follows:
        assert explore(scenario, edits="spec.colour").edits == {"compared": 2}
    else:
        assert violation(scenario, edits="spec.colour").name == "edit/Theme/not-propagated"


@pytest.mark.slow
def test_a_refused_sample_shows_the_reason_of_its_condition():
    @for_site
    def refuses(client, owner):
        set_status(client, owner, phase="Failed", conditions=[{"type": "Ready", "status": "False", "reason": "NoLicence"}])

    found = violation(story(refuses, site(size=1)), edits="spec.size")
    assert "NoLicence" in found.summary
    assert "NoLicence" in found.coverage.warnings["refused/Site/default/blog"]
    waiting = story(refuses, site(), lambda cluster: cluster.run_until("Site blog Ready"))
    assert "reports: Ready is False, NoLicence" in violation(waiting).summary


def definition_with(**fields):
    definition = kit.definition()
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"spec": {"type": "object", "properties": fields}}
    return definition


@pytest.mark.slow
@pytest.mark.parametrize(("prunes", "expected"), [(True, []), (False, ["edit/ConfigMap/extra"])])
def test_an_accepted_failure_does_not_hide_a_child_that_stays(prunes, expected):
    @for_site
    def reconcile(client, owner):
        ensure(client, make("Secret", "always", owner))
        if owner["spec"].get("cache"):
            ensure(client, make("ConfigMap", "cache", owner))
        elif prunes and client.get("ConfigMap", "cache"):
            client.delete("ConfigMap", "cache")
        if owner["metadata"]["generation"] > 1:
            raise RuntimeError("cannot update")

    scenario = story(reconcile, site(cache=True))
    assert list(explore(scenario, edits="spec.cache", accept="failing/*").warnings) == expected
    assert not explore(scenario, edits="spec.cache", accept=["failing/*", *expected]).warnings


@pytest.mark.slow
def test_an_accepted_crash_on_a_new_sample_is_listed_as_not_compared():
    @for_site
    def reconcile(client, owner):
        sync(client, make("ConfigMap", "page", owner, data={"colour": owner["spec"]["colour"]}), "data")

    scenario = story(reconcile, definition_with(colour={"type": "string"}), site(colour="red"))
    assert "spec.colour of Site/blog" in explore(scenario, edits="spec.colour", accept="failing/*").unchecked["failed-edits"]


@pytest.mark.slow
def test_a_crash_on_an_added_empty_item_names_the_value_and_fails_its_replay():
    @for_site
    def reconcile(client, owner):
        sync(client, settings(owner), "data")
        for page in owner["spec"].get("pages", ()):
            ensure(client, make("Secret", page["name"], owner))

    pages = {"type": "array", "items": {"type": "object", "properties": {"name": {"type": "string"}}}}
    scenario = story(reconcile, definition_with(size={"type": "integer"}, pages=pages), site(size=1))
    name = "crash/Site/blog/spec.pages"
    warning = explore(scenario, edits="spec").warnings[name]
    assert "with spec.pages=[{}]" in warning
    found = violation(scenario, replay=warning.rpartition("replay: ")[2].rstrip(")"))
    assert found.name == name
    assert violation(scenario, replay=found.replay).name == name


@pytest.mark.slow
def test_a_field_is_named_if_none_of_its_edits_has_an_effect():
    @for_site
    def reconcile(client, owner):
        sync(client, make("ConfigMap", "page", owner, data={"size": str(owner["spec"].get("size", 1))}), "data")

    covered = explore(story(reconcile, site(size=1, replicas=1)), edits="spec")
    assert covered.unchecked["without-effect"].endswith(": spec.replicas of Site/blog")


@pytest.mark.slow
@pytest.mark.parametrize("is_one_bug", [True, False])
def test_findings_with_the_same_failure_are_reported_once_and_keep_their_names(is_one_bug):
    @for_site
    def reconcile(client, owner):
        if owner["metadata"]["generation"] > 1:
            raise RuntimeError("cannot update" if is_one_bug else str(owner["spec"]))
        ensure(client, settings(owner))

    found = violation(story(reconcile, site(a=1, b=1, c=1)), edits="spec")
    assert [each.name for each in found.findings] == [f"failing/Site/blog/spec.{field}" for field in "abc"]
    assert str(found).count("the same failure as finding 1") == (2 if is_one_bug else 0)


@pytest.mark.slow
def test_the_findings_of_an_operator_that_ignores_edits_are_grouped():
    @for_site
    def reconcile(client, owner):
        for kind, value in owner["spec"].items():
            ensure(client, make(kind, "child", owner, labels={"value": str(value)}))

    found = violation(story(reconcile, site(ConfigMap=1, Secret=1, ServiceAccount=1)), edits="spec")
    assert "may be one bug: the operator writes no child after these edits of Site/blog" in " ".join(str(found).split())


@pytest.mark.slow
def test_only_the_first_crash_on_a_missing_field_is_reported_in_full():
    @for_site
    def reconcile(client, owner):
        sync(client, make("ConfigMap", "page", owner, data={field: owner["spec"][field] for field in "ab"}), "data")

    definition = kit.definition()
    spec = {"type": "object", "properties": {field: {"type": "string"} for field in "ab"}}
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"spec": spec}
    scenario = story(reconcile, definition, site(a="x", b="y"))
    found = violation(scenario, edits="spec")
    _, second = found.findings
    assert str(found).count("timeline:") == 1
    assert f"KeyError: 'b' (replay: {second.replay})" in str(found)
    assert "timeline:" in str(violation(scenario, replay=second.replay))


@pytest.mark.slow
@pytest.mark.parametrize("is_long", [False, True])
def test_a_long_report_keeps_the_cause_of_each_finding(is_long, monkeypatch):
    @for_site
    def reconcile(client, owner):
        if owner["metadata"]["generation"] > 1 and owner["spec"].get("b") != 1:
            raise RuntimeError("cannot update")
        ensure(client, make("ConfigMap", "page", owner, data={"a": str(owner["spec"].get("a"))}))

    if is_long:
        monkeypatch.setattr("kubesim.testing.search.report.REPORT_LINES_MAX", 10)
    scenario = story(reconcile, site(a=1, b=1))
    found = violation(scenario, edits="spec")
    stale, failing = found.findings
    assert "data.a: expected" in str(found)
    assert f"name: {stale.name}\nreplay: {stale.replay}" in str(found)
    assert str(failing) in str(found)
    assert (str(stale) not in str(found)) == is_long
    assert ("This report is shortened" in str(found)) == is_long
    assert "kind: Exploration" in stale.as_dict()["scenario"]
    assert str(stale) in str(violation(scenario, replay=stale.replay))


def test_a_long_list_hides_no_other_field_of_a_difference():
    arguments = [(f"args[{index}]", "'-v'", None) for index in range(10)]
    difference = PrintedDifference("Pod default/web", [], [], [*arguments, ("image", "'web'", "'proxy'")])
    assert str(difference).splitlines()[-2:] == ["  image: expected 'web', found 'proxy'", "  ... 3 more fields"]


@pytest.mark.slow
def test_no_report_has_the_value_of_an_input_secret(tmp_path):
    encoded = base64.b64encode(b"battery-staple").decode()
    secret = make("Secret", "db", data={"token": encoded}, stringData={"password": "correct-horse"})
    found = violation(story(ignoring, secret, site(size=1)), edits="spec.size")
    reports = f"{found} {found.scenario} {found.as_dict()}"
    assert [value for value in ("correct-horse", "battery-staple", encoded) if value in reports] == []
    (tmp_path / "kept.yaml").write_text(found.scenario)
    file = read_scenario_file(str(tmp_path / "kept.yaml"))
    again = violation(lambda cluster: file.play(lambda _: cluster.add_controller("Site", ignoring), cluster), edits=file.edits)
    assert again.name == found.name
