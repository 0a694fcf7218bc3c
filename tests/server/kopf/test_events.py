"""The apiserver accepts the Events of a kopf operator at any time of the virtual clock."""

from datetime import UTC, datetime

import pytest

from kubesim import Cluster

pytestmark = pytest.mark.slow

kopf = pytest.importorskip("kopf")


@pytest.mark.parametrize(("wait", "seconds"), [("4990ms", "05.000000"), ("5s", "05.010000")])  # a new cluster has run for 10 ms
def test_an_event_has_the_time_that_its_handler_reads(wait, seconds):
    def operator():
        @kopf.on.create("secrets")
        def create(body, **_):
            kopf.info(body, reason="Seen", message=datetime.now(UTC).strftime("%S.%f"))

    with Cluster(nodes=0) as cluster:
        cluster.add_operator(operator)
        cluster.run_for(wait).apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}})
        [event] = [each for each in cluster.run_for("1s").list("Event") if each["reason"] == "Seen"]
    assert event["message"] == seconds
    assert event["eventTime"] == f"2026-01-01T00:00:{seconds}Z"
