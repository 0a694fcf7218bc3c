"""Every kind of program reports the work that keeps failing, and its commands in Pods can be observed and can get faults."""

import gc
import logging
import time
from types import SimpleNamespace

import pytest

from kubesim import Cluster
from kubesim.hosting.failures import FAILED, FAILING, Failures
from kubesim.kernel.time import SECOND
from kubesim.testing import builders

ZAP = 'Z  ERROR  Reconciler error  {"controller": "site", "Site": {"name":"blog","namespace":"default"}, "name": "blog", "error": "no DNS"}'
JSON = '{"level":"error","msg":"Reconciler error","name":"blog","error":"no DNS"}'
KLOG = 'E0101 00:00:01.0  1 controller.go:9] "Reconciler error" err="no DNS" name="blog"'
BACKOFF = [0.005 * (2**attempt - 1) for attempt in range(17)]


def codes(line, times, now, deleted_at=None):
    clock = [0.0]
    failures = Failures("operator", lambda: int(clock[0] * SECOND))
    for clock[0] in times:
        failures.read_line(line)
    if deleted_at:
        clock[0] = deleted_at
        failures.on_deleted("blog")
    clock[0] = now
    assert all("blog" in each.message and "no DNS" in each.message for each in failures.problems())
    return [each.code for each in failures.problems()]


@pytest.mark.parametrize("line", [ZAP, JSON, KLOG])
def test_a_logged_error_counts_while_its_retries_fail_too(line):
    assert codes(line, BACKOFF, now=600) == [FAILING]
    assert codes(line, BACKOFF[:10], now=3) == [FAILED]
    assert codes(line, BACKOFF[:15], now=600) == codes(line, [0], now=1) == codes(line, [0, 300, 600], now=601) == []
    assert codes(line, BACKOFF, now=9000, deleted_at=400) == [FAILING]
    assert codes(line.replace("Reconciler error", "done").replace("ERROR", "INFO").replace('"error",', '"info",')[1:], BACKOFF, 600) == []


@pytest.mark.parametrize("recovers", [False, True])
def test_a_reconcile_function_and_a_spawned_function_report_alike(recovers):
    def attempt():
        if not recovers or cluster.kernel.now_ns - cluster.start_ns < 100 * SECOND:
            raise KeyError("image")

    def loop():
        while True:
            try:
                attempt()
            except KeyError:
                logging.getLogger("shop").exception("cannot sync %s", "blog")
            time.sleep(10)

    with Cluster(nodes=1) as cluster:
        programs = cluster.add_controller("Node", lambda *_: attempt()), cluster.spawn(loop)
        cluster.run_for("10m")
        found = [(each.code, "KeyError" in each.message) for program in programs for each in program.failures.problems()]
    assert found == ([] if recovers else [(FAILING, True)] * 2)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::ResourceWarning")  # websocket-client leaks the socket of a refused upgrade
@pytest.mark.parametrize(
    ("kind", "runs", "starts"),
    [("", 1, 1), ("internal-error", 1, 1), ("lost-request", 1, 1), ("lost-answer", 2, 1), ("crash-before", 1, 2), ("crash-after", 2, 2)],
)
def test_an_exec_is_observed_and_gets_the_faults_that_name_its_verb(kind, runs, starts):
    kubernetes = pytest.importorskip("kubernetes")

    def enable():
        execute = kubernetes.client.CoreV1Api().connect_get_namespaced_pod_exec
        from kubernetes.stream import stream

        for _ in range(3):
            try:
                command = ["sh", "-c", "mqctl status; echo done"]
                if "done" in stream(execute, "mq-0", "default", command=command, stdout=True):
                    return
            except Exception:
                time.sleep(1)

    with Cluster(nodes=1) as cluster:
        cluster.apply(builders.pod("mq-0"))
        cluster.run_until("Pod mq-0 Running")
        executed, process = [], cluster.spawn(enable)
        cluster.supervisor.exec_observers.append(executed.append)
        cluster.inject("unavailable", user="enable")
        if kind:
            cluster.inject(kind, verb="exec", times=1)
        process.join()
    gc.collect()
    assert [(each.user, each.call.command[0], each.missing) for each in executed] == [("enable", "sh", ("mqctl",))] * runs
    assert (process.start_count, len(cluster.supervisor.faults.log)) == (starts, bool(kind))
    assert list(process.caveats()) == ["unknown-command/mqctl"]


def test_an_event_between_two_retries_does_not_hide_a_lasting_failure():
    clock = SimpleNamespace(now_ns=0)
    failures = Failures("operator", lambda: clock.now_ns)
    for seconds in (0, 1, 3, 5, 10, 20, 21, 41, 123, 287, 614):  # the failure at 21 s is no retry, but counts for the back-off
        clock.now_ns = seconds * 10**9
        failures.read_line('ERROR Reconciler error {"name": "blog"}')
    assert [each.code for each in failures.problems()] == ["failing"]


def test_an_attempt_has_its_exception_on_a_line_of_its_own():
    failures = Failures("operator", lambda: 0)
    for key in ("a", "b"):
        failures.read_kopf_line("[default/blog] Handler 'create' failed with an exception.", f"Traceback\nKeyError: {key}")
    (report,) = failures.reports(lambda *_: False, must_last=False)
    assert report.attempts == ("failed with an exception.\nKeyError: a", "failed with an exception.\nKeyError: b")
    assert report.problem.message.endswith("at last it failed with an exception. (KeyError: b)")
