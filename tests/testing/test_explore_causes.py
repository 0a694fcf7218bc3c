"""A search shows every failure that it has seen, with its first cause, and blames the operator for nothing else."""

import json
import re
import secrets

import kopf
import pytest
from kubernetes import client as kubernetes

from kubesim.testing import builders, explore
from kubesim.testing.console import console
from kubesim.testing.search import status
from tests.testing.controllers import kit
from tests.testing.controllers.kit import ensure, for_site, make, site, story, violation

pytestmark = pytest.mark.slow


def write_page(client, owner):
    client.patch("ConfigMap", "page", make("ConfigMap", "page", owner, data={"spec": str(owner["spec"])}), patch_type="apply")


def spin(client, owner):
    client.patch("Site", "blog", {"metadata": {"annotations": {"seen": owner["metadata"]["resourceVersion"]}}}, patch_type="merge")


def leak_secret(client, owner):
    ensure(client, make("Secret", "leaked", owner))


def fail(client, owner):
    raise RuntimeError("no such size")


def has_no_secret(cluster):
    return not cluster.list("Secret")


FAILURES = {"hot-loop": spin, "invariant": leak_secret, "failing": fail}
CHECKS = {"invariants": [has_no_secret], "max_writes": 20, "nodes": 1}


def definition_with(kind, **fields):
    definition = kit.definition(kind)
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"spec": {"type": "object", "properties": fields}}
    return definition


def one_line(report):
    return " ".join(str(report).split())


@pytest.mark.parametrize("oracle", FAILURES)
def test_a_failure_on_a_new_sample_is_a_warning_that_can_be_replayed_and_accepted(oracle):
    @for_site
    def reconcile(client, owner):
        write_page(client, owner)
        if owner["spec"].get("size") == 2:
            FAILURES[oracle](client, owner)

    scenario = story(reconcile, site(size=1))
    [(name, text)] = explore(scenario, edits="spec.size", **CHECKS).warnings.items()
    assert name == f"{oracle}/Site/blog/spec.size"
    assert "with spec.size=2" in text
    assert violation(scenario, replay=text.rpartition("replay: ")[2].rstrip(")"), **CHECKS).name == name
    assert not explore(scenario, edits="spec.size", accept=name, **CHECKS).warnings


@pytest.mark.parametrize("oracle", FAILURES)
def test_a_failure_in_the_extra_hour_is_a_finding(oracle):
    @for_site
    def reconcile(client, owner):
        is_edited = owner["metadata"]["generation"] > 1
        if is_edited and kit.age_seconds(client, owner) < 1000:
            return "20m"
        write_page(client, owner)
        return is_edited and FAILURES[oracle](client, owner)

    assert violation(story(reconcile, site(size=1)), edits="spec.size", **CHECKS).name == f"{oracle}/Site/blog/spec.size"


def test_an_operator_that_applies_only_one_edit_gets_a_warning():
    reconcile = for_site(lambda client, owner: owner["metadata"]["generation"] < 3 and write_page(client, owner))
    assert "reverse edit comes first" in explore(story(reconcile, site(size=1)), edits="spec.size").warnings["edit/ConfigMap/data"]


def test_an_invariant_that_breaks_only_with_another_seed_is_a_warning():
    scenario = story(for_site(lambda client, owner: ensure(client, make("ConfigMap", "page", owner, data=owner["spec"]))), site(size="1"))
    coverage = explore(scenario, [lambda cluster: cluster.config.seed == 0], edits="spec.size", accept="edit")
    assert "another seed" in coverage.warnings["invariant/without-faults"]


def test_a_report_has_the_error_that_began_the_retries():
    def create(body, **_):
        kubernetes.CoreV1Api().create_namespaced_config_map("default", make("ConfigMap", "page", body))
        return body["spec"]["motto"]

    found = violation(kit.kopf_story(lambda: kopf.on.create("sites", backoff=500)(create)), nodes=1)
    assert re.search(r"at first it .*KeyError: 'motto'.* at last it .*409", found.summary)
    assert "KeyError: 'motto'" in found.last_trouble[0]
    assert any('["motto"]' in line for line in found.log)
    assert len(str(found).splitlines()) < 50


@pytest.mark.parametrize("is_due_to_omission", [True, False])
def test_an_early_crash_is_a_finding_only_if_the_omitted_field_causes_it(is_due_to_omission):
    @for_site
    def reconcile(client, owner):
        is_first_attempt = not client.get("ConfigMap", "page")
        write_page(client, owner)
        has_size = "size" in owner["spec"]
        if is_first_attempt and not (is_due_to_omission and has_size):
            raise KeyError("size" if is_due_to_omission else "readyReplicas")
        if not has_size:
            raise ValueError("spec.size is required")

    scenario = story(reconcile, definition_with("Site", size={"type": "integer"}), site(size=1))
    if is_due_to_omission:
        assert "KeyError: 'size'" in violation(scenario, edits="spec.size", nodes=1).summary
    else:
        assert explore(scenario, edits="spec.size", nodes=1).edits["skipped"] == 1


@pytest.mark.parametrize(
    ("namespace", "reference", "reason"),
    [
        ("kube-public", {}, "is in another namespace"),
        ("default", {"uid": "1"}, "another uid"),
        ("default", {"name": "x"}, "uid of Site blog"),
    ],
)
def test_a_child_with_a_wrong_owner_is_explained(namespace, reference, reason):
    @for_site
    def reconcile(client, owner):
        page = make("ConfigMap", "page", owner)
        page["metadata"]["namespace"] = namespace
        page["metadata"]["ownerReferences"][0] |= reference
        ensure(client, page)

    found = kit.violation(story(reconcile))
    assert found.name == "invalid-owner/ConfigMap"
    assert reason in found.summary


def test_a_child_that_goes_with_its_owner_is_only_in_the_timeline():
    assert not kit.without_runs(story(for_site(write_page), site(), kit.delete)).warnings
    found = violation(story(for_site(write_page), site(), kit.delete, lambda cluster: cluster.get("ConfigMap", "page")))
    assert found.timeline[-1].endswith("deletes ConfigMap default/page, because its owner Site blog is deleted")


def test_a_lease_is_a_valid_owner():
    @for_site
    def reconcile(client, owner):
        if lease := client.get("Lease", "lock"):
            ensure(client, make("ConfigMap", "page", lease))

    lock = make("Lease", "lock", version="coordination.k8s.io/v1")
    assert not kit.without_runs(story(reconcile, lock, site(), lambda cluster: cluster.delete("Lease", "lock"))).warnings


def test_a_handler_that_quotes_a_traceback_has_not_crashed():
    def create(body, **_):
        kubernetes.CoreV1Api().create_namespaced_config_map("default", make("ConfigMap", "page", body))
        raise kopf.PermanentError("no secret\nkubernetes.client.exceptions.ApiException: (404)")

    assert explore(kit.kopf_story(lambda: kopf.on.create("sites")(create)), replay="v1:0", nodes=1).passed == 1


def test_a_value_from_a_patch_without_the_name_of_its_entry_is_no_default():
    @for_site
    def reconcile(client, owner):
        ensure(client, make("Service", "web", owner, spec={"ports": [{"name": "http", "port": 80}]}))
        if owner["spec"].get("tls"):
            client.patch("Service", "web", {"spec": {"ports": [{"port": 80, "appProtocol": "https"}]}}, patch_type="strategic")

    assert violation(story(reconcile, site(tls=True)), edits="spec.tls", nodes=1).name == "edit/Service/spec.ports"


def test_a_value_from_a_json_patch_with_an_escaped_key_is_no_default():
    @for_site
    def reconcile(client, owner):
        ensure(client, make("Service", "web", owner, spec={"selector": {"app": "web"}, "ports": [{"port": 80}]}))
        if owner["spec"].get("canary"):
            patch = [{"op": "add", "path": "/spec/selector/app.kubernetes.io~1version", "value": "canary"}]
            client.patch("Service", "web", patch, patch_type="json")

    assert violation(story(reconcile, site(canary=True)), edits="spec.canary", nodes=1).name == "edit/Service/spec.selector"


def test_a_default_in_an_object_that_the_operator_has_not_removed_may_not_stay():
    backup = {"type": "object", "properties": {"schedule": {"type": "string", "default": "@daily"}}}
    databases = definition_with("Database", backup=backup)

    @for_site
    def reconcile(client, owner):
        ensure(client, make("Database", "db", owner, "example.com/v1", spec={}))
        if owner["spec"].get("backup"):
            client.patch("Database", "db", {"spec": {"backup": {}}}, patch_type="merge")

    assert violation(story(reconcile, databases, site(backup=True)), edits="spec.backup", nodes=1).name == "edit/Database/spec.backup"


def deployer(sets_policy):
    @for_site
    def reconcile(client, owner):
        image = "web:latest" if owner["spec"].get("latest") else "web:1"
        wanted = make("Deployment", "web", owner, "apps/v1", spec=builders.deployment("web", 0)["spec"])
        policy = {"imagePullPolicy": "Always" if owner["spec"].get("latest") else "IfNotPresent"} if sets_policy else {}
        wanted["spec"]["template"]["spec"]["containers"] = [{"name": "web", "image": image, **policy}]
        found = ensure(client, wanted)
        [container] = found["spec"]["template"]["spec"]["containers"]
        if container["image"] != image:
            container["image"] = image
            client.update(found)

    return reconcile


def test_a_default_may_stay_but_the_same_value_from_the_operator_may_not():
    assert explore(story(deployer(sets_policy=False), site(latest=True)), edits="spec.latest").passed == 2
    assert "imagePullPolicy" in violation(story(deployer(sets_policy=True), site(latest=True)), edits="spec.latest").name


@pytest.mark.parametrize("resets_copies", [True, False])
@pytest.mark.parametrize(
    ("kind", "field", "entry_of"),
    [
        ("Service", "ports", lambda size: {"name": "http", "port": size}),
        ("LimitRange", "limits", lambda size: {"type": "Container", "max": {"cpu": str(size)}}),
    ],
)
def test_a_default_that_copies_a_former_value_may_not_stay(kind, field, entry_of, resets_copies):
    @for_site
    def reconcile(client, owner):
        wanted = entry_of(owner["spec"].get("size") or 80)
        found = ensure(client, make(kind, "web", owner, spec={field: [wanted]}))
        [stored] = found["spec"][field]
        if stored | wanted != stored:
            found["spec"][field] = [wanted if resets_copies else stored | wanted]
            client.update(found)

    scenario = story(reconcile, site(size=80))
    if resets_copies:
        assert explore(scenario, edits="spec.size", nodes=1).edits["compared"]
    else:
        assert violation(scenario, edits="spec.size", nodes=1).name == f"edit/{kind}/spec.{field}"


def test_a_request_that_copies_a_former_limit_may_not_stay():
    @for_site
    def reconcile(client, owner):
        limits = {"cpu": "2" if owner["spec"].get("large") else "1"}
        spec = {"containers": [{"name": "web", "image": "web:1", "resources": {"limits": limits}}]}
        found = ensure(client, make("Pod", "web", owner, spec=spec))
        if found["spec"]["containers"][0]["resources"]["limits"] != limits:
            client.patch("Pod", "web", {"spec": spec}, patch_type="strategic", subresource="resize")

    assert "requests.cpu" in str(violation(story(reconcile, site(large=False)), edits="spec.large", nodes=1))


@pytest.mark.parametrize("sets_types", [True, False])
def test_policy_types_that_leave_new_egress_rules_without_effect_may_not_stay(sets_types):
    @for_site
    def reconcile(client, owner):
        is_closed = owner["spec"].get("closed")
        spec = {"podSelector": {}, "egress": [{"ports": [{"port": 53}]}] if is_closed else None}
        if sets_types:
            spec["policyTypes"] = ["Ingress", "Egress"] if is_closed else ["Ingress"]
        ensure(client, make("NetworkPolicy", "web", owner, "networking.k8s.io/v1", spec=spec))
        client.patch("NetworkPolicy", "web", {"spec": spec}, patch_type="merge")

    scenario = story(reconcile, site(closed=False))
    if sets_types:
        assert explore(scenario, edits="spec.closed", nodes=1).edits["compared"]
    else:
        assert violation(scenario, edits="spec.closed", nodes=1).name == "edit/NetworkPolicy/spec.policyTypes"


def test_a_default_may_stay_under_faults():
    coverage = explore(story(deployer(sets_policy=False), site(latest=True), site(latest=False)), faults="pause", budget=0)
    assert coverage.passed == coverage.runs
    assert not coverage.warnings


def resyncing_operator(interval):
    def create(body, spec, **_):
        kubernetes.CoreV1Api().create_namespaced_config_map("default", make("ConfigMap", "page", body, data={"spec": str(spec)}))

    def resync(spec, **_):
        kubernetes.CoreV1Api().patch_namespaced_config_map("page", "default", {"data": {"spec": str(spec)}})

    return lambda: [kopf.on.create("sites")(create), kopf.timer("sites", interval=interval, initial_delay=interval)(resync)]


def test_a_kopf_timer_has_an_hour_to_apply_an_edit():
    coverage = explore(kit.kopf_story(resyncing_operator(900), site(size=1)), replay="v1:0+edit,Site/blog,,spec.size,1", nodes=1)
    assert coverage.passed == 1
    assert not coverage.warnings
    assert "cost:" not in str(coverage)


SIZE_EDIT = "v1:0+edit,Site/blog,,spec.size,1"


def with_late_timer(handler, timer):
    """A scenario whose timer is too slow for convergence to wait for it. Only an extra hour sees it."""

    def handlers():
        kopf.on.create("sites")(handler)
        kopf.on.update("sites")(handler)
        kopf.timer("sites", interval=1800, initial_delay=1800)(timer)

    return kit.kopf_story(handlers, site(size=1))


def create_page_once(body, spec, reason, **_):
    if reason == "create":
        kubernetes.CoreV1Api().create_namespaced_config_map("default", make("ConfigMap", "page", body, data={"spec": str(spec)}))


def test_an_ignored_edit_is_a_finding_although_the_child_expires_within_the_hour():
    def expire(name, **_):
        kubernetes.CustomObjectsApi().delete_namespaced_custom_object("example.com", "v1", "default", "sites", name)

    assert violation(with_late_timer(create_page_once, expire), replay=SIZE_EDIT, nodes=1).name == "edit/ConfigMap/data"


def test_an_accepted_edit_stays_accepted_although_an_unrelated_timer_waits():
    def upload(**_):
        raise kopf.TemporaryError("there is no backup yet", delay=300)

    coverage = explore(with_late_timer(create_page_once, upload), replay=SIZE_EDIT, accept="edit/ConfigMap/data", nodes=1)
    assert coverage.accepted == {"edit/ConfigMap/data": 1}
    assert "failing/Site/blog/spec.size" in coverage.warnings


def test_a_random_value_does_not_bring_the_work_of_a_late_timer_into_an_edit():
    def sync(body, spec, **_):
        api = kubernetes.CoreV1Api()
        password = secrets.token_hex(8)
        if not api.list_namespaced_config_map("default", label_selector="site").items:
            api.create_namespaced_config_map("default", make("ConfigMap", "page", body))
        has_secret = api.list_namespaced_secret("default").items
        if spec["size"] != 1 and not has_secret:
            api.create_namespaced_secret("default", make("Secret", "key", body, stringData={"password": password}))
        elif spec["size"] == 1 and has_secret:
            api.delete_namespaced_secret("key", "default")

    def keep_snapshot(**_):
        kubernetes.CoreV1Api().create_namespaced_config_map("default", make("ConfigMap", "snapshot-"))

    coverage = explore(with_late_timer(sync, keep_snapshot), replay=SIZE_EDIT, nodes=1)
    assert coverage.passed == 1
    assert not coverage.warnings


@pytest.mark.parametrize("progress", [None, False])
def test_a_slow_search_says_what_it_does_and_names_a_frequent_timer_once(progress, monkeypatch):
    lines = []
    monkeypatch.setattr(status, "FIRST_LINE_SECONDS", 0)
    monkeypatch.setattr(status, "INTERVAL_SECONDS", 0)
    monkeypatch.setattr(status.console, "say", lines.append)
    coverage = explore(kit.kopf_story(resyncing_operator(10)), faults="restart", max_runs=1, budget=0, progress=progress, nodes=1)
    assert "cost: the timer resync runs every 10s" in str(coverage)
    if progress is False:
        assert not lines
    else:
        assert sum("the timer resync runs every 10s" in line for line in lines) == 1
        assert any(line.startswith("run 1 of 1: restart") for line in lines)


@for_site
def never_updates(client, owner):
    for kind in ("ConfigMap", "Secret"):
        ensure(client, make(kind, "child", owner, labels={"value": str(owner["spec"].get(kind))}))


@for_site
def never_deletes(client, owner):
    write_page(client, owner)
    for kind in ("ConfigMap", "Secret"):
        if owner["spec"].get(kind):
            ensure(client, make(kind, "child", owner))


@pytest.mark.parametrize(("reconcile", "verb"), [(never_updates, "writes"), (never_deletes, "deletes")])
def test_what_an_operator_never_does_is_reported_once_with_the_line_that_accepts_it(reconcile, verb):
    scenario = story(reconcile, site(ConfigMap=True, Secret=True))
    found = violation(scenario, edits="spec", nodes=1)
    assert f"the operator {verb} no child after these edits of Site/blog: spec.ConfigMap, spec.Secret" in one_line(found)
    assert len(found.findings) == 2
    assert str(found).count("differences:") == 1
    [line] = re.findall("accept=(.*)", str(found))
    assert not explore(scenario, edits="spec", accept=json.loads(line), nodes=1).warnings
    with console.of_command():
        report = str(found.of_all(found.findings, found.coverage))
    assert " ".join(f"--accept {each.name}" for each in found.findings) in report


def test_a_wrong_update_is_not_offered_for_acceptance():
    reconcile = for_site(lambda client, owner: write_page(client, owner | {"spec": [owner["spec"], owner["metadata"]["generation"]]}))
    assert "accept=" not in str(violation(story(reconcile, site(size=1)), edits="spec.size"))
