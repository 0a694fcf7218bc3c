"""The health endpoints of served members, as in etcd's ``etcdhttp/health.go``."""

import http.client
import json
from contextlib import closing

import pytest

pytestmark = pytest.mark.kubesim_etcd(time="virtual")


def ask(quorum, member, path, **fields):
    """Return the status and body of a GET, or of a POST if there are fields."""

    def request():
        endpoint = quorum.endpoint(member)
        with closing(http.client.HTTPConnection(endpoint.host, endpoint.port)) as connection:
            connection.request("POST" if fields else "GET", path, json.dumps(fields) if fields else None)
            response = connection.getresponse()
            return response.status, response.read().decode()

    return quorum.spawn(request).join()


def test_a_learner_is_ready_once_it_is_promoted(kubesim_etcd):
    quorum = kubesim_etcd
    learner = quorum.add_member(learner=True)
    quorum.run_for("2s")
    assert ask(quorum, learner, "/readyz")[0] == 503
    assert ask(quorum, learner, "/readyz/non_learner") == (503, "[-]non_learner failed: not supported for learner\n\n")
    assert ask(quorum, learner, "/readyz?exclude=non_learner&exclude=unknown") == (200, "ok\n")
    assert ask(quorum, learner, "/health")[0] == 200
    quorum.promote(learner)
    quorum.run_for("1s")
    assert ask(quorum, learner, "/readyz") == (200, "ok\n")


def test_a_learner_that_is_cut_off_is_alive_but_not_healthy(kubesim_etcd):
    quorum = kubesim_etcd
    learner = quorum.add_member(learner=True)
    quorum.run_for("2s").partition([learner])
    status, body = ask(quorum, learner, "/health")
    assert status == 503
    assert json.loads(body)["reason"].startswith("RANGE ERROR:")
    assert ask(quorum, learner, "/readyz/linearizable_read")[0] == 503
    assert ask(quorum, learner, "/health?serializable=true")[0] == 200
    assert ask(quorum, learner, "/livez?verbose") == (200, "[+]serializable_read ok\nok\n")


def test_a_failed_check_hides_no_other(kubesim_etcd):
    quorum = kubesim_etcd
    ask(quorum, "etcd-1", "/v3/maintenance/alarm", action="ACTIVATE", memberID=1, alarm="CORRUPT")
    status, body = ask(quorum, "etcd-1", "/readyz")
    assert status == 503
    assert body.strip().splitlines() == [
        "[-]data_corruption failed: alarm activated: CORRUPT",
        "[+]serializable_read ok",
        "[+]linearizable_read ok",
        "[+]non_learner ok",
    ]
    assert ask(quorum, "etcd-1", "/readyz?exclude=data_corruption")[0] == 200
    assert ask(quorum, "etcd-1", "/readyz/data_corruption?exclude=data_corruption")[0] == 503
