"""A restart on a data directory changes nothing that clients see, and the cluster goes on from there."""

import shutil

import pytest

from kubesim.api.kinds import KINDS
from kubesim.kernel.time import SECOND, parse_time
from kubesim.server.apiserver.process import CannotStart
from tests.api.specimens import GOOD
from tests.cluster.specimens import operator
from tests.server.live import APPS, CORE, Live

JOBS = "/apis/batch/v1/namespaces/default/jobs"


def everything(live):
    kinds = [kind for kind in KINDS if kind.kind != "Lease"]
    listed = ((kind, live.ok("GET", f"/{'apis' if kind.group else 'api'}/{kind.api_version}/{kind.plural}")["items"]) for kind in kinds)
    found = {(kind.kind, each["metadata"]["name"], each["metadata"]["uid"]): each for kind, items in listed for each in items}
    return {key: each for key, each in found.items() if each.get("reason") != "RegisteredNode"}  # upstream repeats it at each start


@pytest.mark.slow
def test_objects_addresses_timers_and_the_clock_survive_a_crash(tmp_path):
    with Live(2, data_dir=str(tmp_path / "data"), home=tmp_path) as live:
        claim = {"metadata": {"name": "data"}, **GOOD["persistentvolumeclaims"]}
        live.create(f"{APPS}/statefulsets", "db", spec=GOOD["statefulsets.apps"]["spec"] | {"volumeClaimTemplates": [claim]})
        live.create(f"{APPS}/deployments", "web", spec=GOOD["deployments.apps"]["spec"] | {"replicas": 4})
        live.create(f"{CORE}/services", "web", **GOOD["services"])
        live.create(f"{CORE}/resourcequotas", "none", spec={"hard": {"secrets": "0"}})
        slow = {"selector": {"matchLabels": {"job-name": "job"}}, "runFor": "10m"}
        live.cluster.apply({"apiVersion": "kubesim.dev/v1alpha1", "kind": "Behavior", "metadata": {"name": "slow"}, "spec": slow})
        live.create(JOBS, "job", **GOOD["jobs.batch"])
        live.ok("PATCH", "/api/v1/nodes/node-1/status", {"status": {"capacity": {"example.com/foo": "5"}}})
        live.advance("8m")
        live.advance("3s")
        before, stopped = everything(live), parse_time(live.ok("GET", "/kubesim/time")["now"])
        shutil.copytree(tmp_path / "data", tmp_path / "crashed")
    with Live(1, data_dir=str(tmp_path / "crashed"), home=tmp_path) as live:
        assert parse_time(live.ok("GET", "/kubesim/time")["now"]) == stopped + SECOND
        live.advance("90s")
        assert everything(live) == before
        assert live.ask("POST", f"{CORE}/secrets", {"metadata": {"name": "s"}}).status == 403
        live.ok("PATCH", f"{APPS}/deployments/web", {"spec": {"replicas": 8}})
        live.advance("1m")
        assert len({pod["status"]["podIP"] for pod in live.ok("GET", f"{CORE}/pods")["items"]}) == 10
        assert live.ok("GET", f"{JOBS}/job")["status"]["succeeded"] == 1


@pytest.mark.slow
def test_changed_flags_take_effect_and_a_second_server_changes_nothing(tmp_path):
    flags = {"nodes": 0, "data_dir": str(tmp_path / "data"), "home": tmp_path, "components": "apiserver"}
    with Live(**flags) as live:
        before = live.kubeconfig.read_bytes(), (tmp_path / "pki/apiserver.crt").read_bytes()
        with pytest.raises(CannotStart, match="in use"):
            Live(**flags)
        assert live.kubeconfig.read_bytes() == before[0]
    with Live(**flags, advertise_address="192.0.2.11") as live:
        assert live.ok("GET", f"{CORE}/endpoints/kubernetes")["subsets"][0]["addresses"] == [{"ip": "192.0.2.11"}]
        assert (tmp_path / "pki/apiserver.crt").read_bytes() != before[1]


def test_a_simulated_webhook_does_not_refuse_the_writes_of_a_restart(tmp_path):
    flags = {"nodes": 1, "data_dir": str(tmp_path / "data"), "home": tmp_path}
    objects = operator()
    objects[-1]["webhooks"][0]["rules"][0] |= {"operations": ["*"], "resources": ["*"]}
    with Live(**flags) as live:
        live.cluster.apply(objects)
    with Live(**flags, advertise_port=7443) as live:
        assert live.ok("GET", f"{CORE}/endpoints/kubernetes")["subsets"][0]["ports"][0]["port"] == 7443
