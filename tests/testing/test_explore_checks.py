"""explore gives no false pass: it compares steps, histories and copies, and checks that the controller works without faults."""

import hashlib
import uuid
from base64 import b64decode, b64encode

import pytest

from kubesim import ApiError
from kubesim.testing import explore
from kubesim.testing.exploration import timeline
from kubesim.testing.search.difference import PrintedDifference
from tests.testing.controllers import kit
from tests.testing.controllers.kit import delete, ensure, for_site, make, set_status, site, story, tolerating, violation

pytestmark = pytest.mark.slow

CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def duplicates(client, obj):
    if not client.list("ConfigMap", "default", "site=blog"):
        client.create(make("ConfigMap", "blog-", obj))


@pytest.mark.parametrize("pause", [None, "1s"])
def test_a_final_deletion_does_not_hide_a_duplicate(pause):
    scenario = story(for_site(duplicates), site(), delete, owns=["ConfigMap"], pause=pause)
    found = violation(scenario, faults=["lost-answer", "delay-event"])
    assert found.summary.startswith("the state after step 1 differs")
    assert found.name == "end-state/ConfigMap/default/blog-%/extra"
    assert violation(scenario, replay=found.replay).timeline == found.timeline


def test_an_object_that_is_deleted_and_made_again():
    def scenario(checks_uid):
        @for_site
        def reconcile(client, obj):
            child = ensure(client, make("ConfigMap", "blog", obj, data=obj["spec"]))
            if child["data"] != obj["spec"]:
                client.delete("ConfigMap", "blog", **({"preconditions": {"uid": kit.uid_of(child)}} if checks_uid else {}))

        return story(reconcile, site(a="1"), site(a="2"), delete, owns=["ConfigMap"])

    assert violation(scenario(False), faults="stale-restart").name == "recreated/ConfigMap/default/blog"
    assert explore(scenario(True), faults="stale-restart", budget=0).runs > 0


def test_a_volume_that_is_lost_by_a_cascade():
    @for_site
    def reconcile(client, obj):
        parent = ensure(client, make("ConfigMap", "blog", obj, data=obj["spec"]))
        ensure(client, make("PersistentVolumeClaim", "data", parent, spec=CLAIM))
        if parent["data"] != obj["spec"] and not kit.is_deleted(parent):
            try:
                client.delete("ConfigMap", "blog", propagationPolicy="Orphan")
            except ApiError:
                client.delete("ConfigMap", "blog")
        return "1m"

    scenario = story(reconcile, site(a="1"), site(a="2"), owns=["ConfigMap"])
    found = violation(scenario, faults="internal-error:delete", ignore="PersistentVolumeClaim:metadata")
    assert found.oracle == "data-loss" and "garbage-collector" in found.summary


def test_a_create_that_is_undone_at_once_is_no_loss():
    @for_site
    def reconcile(client, obj):
        if not client.get("Secret", "blog"):
            with tolerating(409):
                client.create(make("ConfigMap", "blog", obj))
            try:
                client.create(make("Secret", "blog", obj))
            except ApiError:
                client.delete("ConfigMap", "blog")
                raise

    assert explore(story(reconcile), faults="internal-error", budget=0).runs == 2


def test_copies_of_a_generated_value_stay_equal_also_encoded_and_embedded():
    def scenario(reads_it_back):
        @for_site
        def reconcile(client, obj):
            password = b64encode(hashlib.sha256(client.now.encode()).hexdigest().encode()).decode()
            stored = ensure(client, make("Secret", "server", obj, data={"password": password}))["data"]["password"]
            plain = b64decode(stored if reads_it_back else password).decode()
            ensure(client, make("ConfigMap", "client", obj, data={"url": f"db://user:{plain}@server"}))

        return story(reconcile)

    [difference] = violation(scenario(False), faults="crash-after").differences
    assert difference.fields[0][:2] == ("data.url", "a copy of data.password of Secret default/server")
    explore(scenario(True), faults="crash-after", budget=0)


@pytest.mark.parametrize(("kind", "field"), [("Secret", "data"), ("ConfigMap", "binaryData")])
def test_base64_is_compared_and_shown_as_text(kind, field):
    def scenario(text_of):
        @for_site
        def reconcile(client, obj):
            if client.now < "2026-01-01T00:05":  # a fixed time, which a run with a later start reaches too
                return "1s"
            ensure(client, make(kind, "state", obj, **{field: {"at": b64encode(text_of(client.now).encode()).decode(), "key": "/w=="}}))

        return story(reconcile, pause="6m")

    options = {"faults": "crash-before", "budget": 0, "nodes": 1}
    assert explore(scenario(lambda now: f"since {now}"), **options).runs == 1
    [difference] = violation(scenario(lambda now: "late" if now >= "2026-01-01T00:05:02" else "on time"), **options).differences
    shown = ("<a secret value>", "<another value>") if kind == "Secret" else ("'on time'", "'late'")
    assert difference.fields == [(f"{field}.at", *shown)]


def test_a_step_ends_although_the_controller_keeps_a_cron_job():
    def scenario(name):
        @for_site
        def reconcile(client, obj):
            if not client.list("CronJob"):
                client.create(kit.cron_job(name, obj))

        def count_jobs(cluster):
            job_counts.add(len(cluster.list("Job")))

        return story(reconcile, site(), count_jobs, owns=["CronJob"])

    job_counts = set()
    coverage = explore(scenario("backup"), faults="lost-answer", budget=0, nodes=1)
    assert coverage.passed and not coverage.inconclusive
    assert job_counts == {1}
    assert violation(scenario("backup-"), faults="stale-restart", nodes=1).name == "end-state/CronJob/default/backup-%/extra"


def test_the_status_of_a_custom_kind_is_compared_although_that_of_its_built_in_namesake_is_not():
    def reconcile(client, namespace, name):
        with tolerating(500):
            set_status(client, client.get("cronjobs.example.com", name), done=True)

    def scenario(cluster):
        cluster.apply(kit.definition("CronJob"), make("CronJob", "a", version="example.com/v1"))
        cluster.add_controller("cronjobs.example.com", reconcile)

    assert violation(scenario, faults="internal-error", nodes=1).name == "end-state/CronJob/default/a/status.done"


def test_random_names_are_compared_by_their_form():
    def scenario(counts_first):
        @for_site
        def reconcile(client, obj):
            ensure(client, make("ConfigMap", "blog-controller", obj))
            if "status" not in obj and not (counts_first and client.list("ConfigMap", "default", "worker")):
                token = uuid.uuid4().hex[:10]
                client.create(make("ConfigMap", f"blog-{token}", obj, labels={"worker": token}))
            set_status(client, obj, done=True)

        return story(reconcile)

    assert str(violation(scenario(False), faults="crash-before").differences[0]).startswith("ConfigMap default/blog-*: expected 1, found 2")
    explore(scenario(True), faults="crash-before", budget=0)


def test_a_creation_and_an_edit_that_are_seen_as_one():
    @for_site
    def reconcile(client, obj):
        if obj["metadata"]["generation"] == 1:
            ensure(client, make("Secret", "blog", obj))
        set_status(client, obj, **obj["spec"])

    assert violation(story(reconcile, site(a=1), site(a=2)), faults="pause").name == "end-state/Secret/default/blog/missing"


def test_a_cache_that_lacks_a_create_when_a_later_step_deletes_the_owner():
    def scenario(trusts_its_cache):
        @for_site
        def reconcile(client, obj):
            if not kit.is_deleted(obj):
                obj = kit.set_finalizers(client, obj, kit.FINALIZER)
                with tolerating(409):
                    return ensure(client, make("Secret", "key"))
                return None
            if client.get("Secret", "key") or not trusts_its_cache:
                with tolerating(404):
                    client.delete("Secret", "key")
            return kit.set_finalizers(client, obj)

        return story(reconcile, site(), make("ConfigMap", "other"), delete, owns=["Secret"])

    options = {"faults": "coalesce-events:watch:secrets", "budget": 0}
    assert [each.through for each in violation(scenario(True), **options).faults] == [2]
    explore(scenario(False), **options)


def test_a_controller_that_does_nothing():
    scenario = story(lambda client, namespace, name: None)
    assert "site-controller does nothing" in str(violation(scenario))
    assert explore(scenario, accept="idle", max_runs=1, budget=0).accepted == {"idle": 1}


@pytest.mark.parametrize("swallowed", [422, 0])
def test_a_controller_whose_writes_are_refused(swallowed):
    @for_site
    def reconcile(client, obj):
        with tolerating(swallowed):
            client.create(make("ConfigMap", "Not_A_Name", obj))

    found = violation(story(reconcile))
    assert (found.name, found.faults) == ("failing/create-configmaps", ()) and "Not_A_Name" in found.summary


def test_a_reconcile_that_raises_until_its_object_is_deleted():
    @for_site
    def reconcile(client, obj):
        set_status(client, obj, seen=True)
        raise KeyError("image")

    assert violation(story(reconcile, site(), delete, pause="5m")).name == "failing/reconcile"


def test_one_refused_write_of_a_working_controller_is_a_warning():
    @for_site
    def reconcile(client, obj):
        if "status" not in obj:
            with tolerating(422):
                client.create(make("ConfigMap", "Not_A_Name", obj))
            set_status(client, obj, phase="Invalid")

    assert "warning failing/create-configmaps: " in str(kit.without_runs(story(reconcile)))


def test_a_long_value_is_shown_where_it_differs():
    text = str(PrintedDifference("ConfigMap default/a", [], [], [("data.conf", "#" * 300 + "steady" + "#" * 300, "#" * 300 + "guessed")]))
    assert "#steady#" in text and "#guessed" in text and max(map(len, text.splitlines())) <= 100


def test_the_log_is_cut_to_the_fault_and_the_operators_own_frames():
    trace = 'Traceback:\n  File "/x/site-packages/kopf/a.py", line 1, in f\n    g()\n  File "op.py", line 2, in g\n    h()\nKeyError: 1'
    lines = timeline.log([*((0, f"line {number}") for number in range(50)), (10**9, trace)], 50, 0)
    assert [line[10:] for line in lines[3:]] == ["line 49", "Traceback:", '  File "op.py", line 2, in g', "    h()", "KeyError: 1"]


def test_a_deep_traceback_keeps_its_exception_in_the_log():
    frames = [line for depth in range(20) for line in (f'  File "op.py", line {depth}, in f', f"    f({depth})")]
    lines = timeline.log([(0, line) for line in ("failed", "Traceback (most recent call last):", *frames, "KeyError: 1")], 0, 0)
    assert [line[10:] for line in lines] == ["failed", *frames[-4:], "KeyError: 1"]
