"""Controllers in styles that invite false alarms: times, generated values, polling, built-in kinds, assertions and state."""

import secrets
from datetime import UTC, datetime, timedelta

from kubesim.testing import builders
from tests.testing.controllers import kit
from tests.testing.controllers.kit import FINALIZER, case, delete, ensure, for_site, job, make, name_of, set_status, site, story, tolerating


@case("end-state", "lost-answer")
def application_with_conditions(fixed):
    @for_site
    def reconcile(client, obj):
        generation = obj["metadata"]["generation"]
        spec = builders.deployment("blog", 1, image=obj["spec"]["image"])["spec"]
        deployment = ensure(client, make("Deployment", "blog", obj, "apps/v1", spec=spec))
        service = ensure(client, make("Service", "blog", obj, spec=builders.service("blog", type="NodePort")["spec"]))
        if fixed or obj.get("status", {}).get("observedGeneration") != generation:
            obj = set_status(client, obj, observedGeneration=generation)
            deployment = client.patch("Deployment", "blog", {"spec": spec})
        ready = str(deployment.get("status", {}).get("availableReplicas") == 1)
        conditions = obj["status"].get("conditions", [{}])
        if conditions[0].get("status") != ready:
            conditions = [{"type": "Ready", "status": ready, "lastTransitionTime": datetime.now(UTC).isoformat()}]
        set_status(client, obj, conditions=conditions, url=f"{service['spec']['clusterIP']}:{service['spec']['ports'][0]['nodePort']}")

    return story(reconcile, site(image="web:1"), site(image="web:2"), owns=["Deployment", "Service"])


@case("end-state", "delay-event")
def generated_names_and_nodes_in_status(fixed):
    @for_site
    def reconcile(client, obj):
        pods = [pod for pod in client.list("Pod", "default", "site=blog") if not kit.is_deleted(pod)]
        for _ in range(2 - len(pods)):
            client.create(make("Pod", "blog-", obj, spec=builders.pod()["spec"]))
        for pod in pods[2:] if fixed else ():
            client.delete("Pod", name_of(pod))
        members = {name_of(pod): {"node": pod["spec"].get("nodeName", ""), "ip": pod["status"].get("podIP", "")} for pod in pods}
        set_status(client, obj, pods=sorted(members), members=members)

    return story(reconcile, owns=["Pod"])


@case("end-state", "lost-answer")
def polls_with_a_heartbeat(fixed):
    @for_site
    def reconcile(client, obj):
        name = obj.get("status", {}).get("job")
        if not name:
            name = name_of(ensure(client, job(f"build-{kit.uid_of(obj)[:8]}", obj)) if fixed else client.create(job("build-", obj)))
        done = (client.get("Job", name) or {}).get("status", {}).get("succeeded", 0)
        set_status(client, obj, job=name, done=done, checked=client.now)
        return timedelta(seconds=30)

    def is_done(cluster):
        assert cluster.get("Site", "blog")["status"]["done"] == 1

    return story(reconcile, site(), is_done, site("shop"))


@case("end-state", "internal-error")
def heals_by_a_slow_resync(fixed):
    @for_site
    def reconcile(client, obj):
        with tolerating(409, 500, 504):
            ensure(client, make("Secret", "blog", obj))
        return "12m" if fixed else None

    return story(reconcile)


@case("end-state", "crash-after")
def cluster_scoped_with_a_late_finalizer(fixed):
    def reconcile(client, namespace, name):
        tenant = client.get("Tenant", name, namespace)
        if tenant and kit.is_deleted(tenant):
            with tolerating(404):
                client.delete("Namespace", name)
            kit.set_finalizers(client, tenant)
        elif tenant:
            tenant = kit.set_finalizers(client, tenant, FINALIZER) if fixed else tenant
            ensure(client, make("Namespace", name))
            ensure(client, builders.config_map("welcome", namespace=name))
            kit.set_finalizers(client, tenant, FINALIZER)

    def scenario(cluster):
        cluster.apply(kit.definition("Tenant", "Cluster"))
        cluster.add_controller("Tenant", reconcile)
        cluster.apply([make("Tenant", name, version="example.com/v1") for name in ("red", "blue")])
        cluster.run_until_converged().delete("Tenant", "red")

    return scenario


@case("scenario", "internal-error")
def mirror_of_a_built_in_kind_with_early_assertions(fixed):
    class Mirror:
        def __init__(self):
            self.seen = set()

        def __call__(self, client, namespace, name):
            source = client.get("ConfigMap", name, namespace)
            if source and name == "app" and (version := source["metadata"]["resourceVersion"]) not in self.seen:
                self.seen |= set() if fixed else {version}
                copy = make("Secret", name, source, labels={"version": version, **source["data"]})
                client.update({**copy, "metadata": {**ensure(client, copy)["metadata"], **copy["metadata"]}})

    def check(cluster):
        assert cluster.get("Secret", "app")["metadata"]["labels"]["color"] == cluster.get("ConfigMap", "app")["data"]["color"]

    red, blue = (make("ConfigMap", "app", data={"color": color}) for color in ("red", "blue"))
    return story(Mirror, red, check, blue, check, kind="ConfigMap", owns=["Secret"], pause="1s")


@case("end-state", "pause")
def remembers_by_name(fixed):
    class Reconciler:
        def __init__(self):
            self.done = {}

        def reconcile(self, client, namespace, name):
            obj = client.get("Site", name)
            if obj and (self.done.get(name) != kit.uid_of(obj) if fixed else not self.done.get(name)):
                client.update_status({**obj, "status": {"ready": True}})
            self.done[name] = obj and kit.uid_of(obj)

    return story(Reconciler, site(), delete, site())


@case("end-state", "lost-answer")
def allocator_whose_result_depends_on_order(fixed):
    @for_site
    def reconcile(client, obj):
        if "status" not in obj:
            ports = client.get("ConfigMap", "ports")
            taken = ports.setdefault("data", {})
            if not fixed or name_of(obj) not in taken:
                taken[name_of(obj)] = str(max(map(int, taken.values()), default=8000) + 1)
                client.update(ports)
            set_status(client, obj, port=taken[name_of(obj)])

    return story(reconcile, make("ConfigMap", "ports"), [site("a"), site("b"), site("c")])


@case("end-state", "lost-answer")
def one_backup_for_each_version_and_a_farewell(fixed):
    @for_site
    def reconcile(client, obj):
        if not kit.is_deleted(obj):
            return ensure(client, make("ConfigMap", f"backup-{kit.set_finalizers(client, obj, FINALIZER)['spec']['version']}"))
        with tolerating(409):
            client.create(make("ConfigMap", "blog-farewell" if fixed else "blog-farewell-"))
        return kit.set_finalizers(client, obj)

    return story(reconcile, site(version=1), site(version=2), site(version=3), delete)


@case("missing-watch", "crash", ignore=["Secret:data"])
def random_password_and_a_missing_watch(fixed):
    @for_site
    def reconcile(client, obj):
        ensure(client, make("Secret", "password", obj, stringData={"password": secrets.token_hex(8)}))
        set_status(client, obj, theme=client.get("ConfigMap", "theme")["data"]["name"])

    dark, light = (make("ConfigMap", "theme", data={"name": name}) for name in ("dark", "light"))
    watches = {"ConfigMap": lambda client, obj: [("default", name_of(each)) for each in client.list("Site")]}
    return story(reconcile, dark, site(), light, owns=["Secret"], watches=watches if fixed else None)


@case("end-state", "lost-answer")
def owns_a_cron_job_and_a_stateful_set(fixed):
    @for_site
    def reconcile(client, obj):
        if fixed or not client.get("CronJob", "backup"):
            spec = {"schedule": "*/30 * * * *", "jobTemplate": {"spec": job("backup", None)["spec"]}}
            ensure(client, make("CronJob", "backup", obj, "batch/v1", spec=spec))
            ensure(client, make("StatefulSet", "db", obj, "apps/v1", spec=builders.deployment("db")["spec"]))

    return story(reconcile, owns=["CronJob", "StatefulSet"], pause="1m")


@case("end-state", "coalesce-events")
def overwrites_an_edit_that_it_has_not_seen(fixed):
    @for_site
    def reconcile(client, obj):
        child = ensure(client, make("ConfigMap", "blog", obj, data=obj["spec"]))
        if child["data"] != obj["spec"]:
            child["metadata"].pop("" if fixed else "resourceVersion", None)
            client.update({**child, "data": obj["spec"]})

    def label(cluster):
        cluster.patch("ConfigMap", "blog", {"metadata": {"labels": {"team": "red"}}})

    return story(reconcile, site(a="1"), label, site(a="2"), owns=["ConfigMap"])


@case("hot-loop")
def polls_without_a_pause(fixed):
    @for_site
    def reconcile(client, obj):
        return None if ensure(client, job("build", obj))["status"].get("succeeded" if fixed else "complete") else "40ms"

    return story(reconcile, owns=["Job"])


@case("scenario", "internal-error")
def two_controllers_and_an_external_system(fixed):
    def scenario(cluster):
        buckets = []

        @for_site
        def reconcile(client, obj):
            if kit.is_deleted(obj):
                buckets[:] = [each for each in buckets if each != kit.uid_of(obj)]
                return kit.set_finalizers(client, obj)
            obj = kit.set_finalizers(client, obj, FINALIZER)
            if kit.uid_of(obj) not in buckets if fixed else "status" not in obj:
                buckets.append(kit.uid_of(obj))
            return set_status(client, obj, bucket=kit.uid_of(obj))

        def make_site(client, namespace, name):
            if secret := client.get("Secret", name):
                ensure(client, make("Site", name, secret, "example.com/v1"))

        cluster.apply(kit.definition(), make("Secret", "blog"))
        cluster.add_controller("Site", reconcile)
        cluster.add_controller("Secret", make_site, owns=["Site"])
        cluster.run_until_converged("1m")
        assert len(buckets) == 1
        cluster.delete("Secret", "blog")
        cluster.run_until("Site blog deleted")
        assert buckets == []

    return scenario


@case("end-state", "lost-answer")
def restarts_a_deployment_by_server_side_apply(fixed):
    def reconcile(client, namespace, name):
        if (source := client.get("Secret", name)) and name == "web":
            labels, current = source["metadata"]["labels"], client.get("Deployment", name)
            notes = current["spec"]["template"]["metadata"].get("annotations", {})
            if notes.get("version") != labels["version"]:
                spec = {"template": {"metadata": {"annotations": {**labels, "at": client.now}}}}
                body = make("Deployment", name, version="apps/v1", spec=spec)
                client.patch("Deployment", name, body, patch_type="apply")
            elif not fixed:
                return
            client.patch("Secret", name, {"metadata": {"annotations": {"rolled-out": labels["version"]}}})

    one, two = (make("Secret", "web", labels={"version": version}) for version in "12")
    watches = {"Deployment": lambda client, obj: [("default", name_of(obj))]}
    return story(reconcile, builders.deployment(), one, two, kind="Secret", watches=watches)
