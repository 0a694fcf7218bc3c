"""The page of ``serve --ui`` in headless Chromium and Firefox."""

import json
import re
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from selenium.common.exceptions import ElementClickInterceptedException, StaleElementReferenceException
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.support.wait import WebDriverWait

from kubesim import Cluster
from kubesim.selftest.lab import job, workload
from kubesim.testing import builders
from tests.browser import BROWSERS, log_of
from tests.ports import free_port
from tests.server.test_page import Page, guarded_by_a_webhook

pytestmark = pytest.mark.slow
MARKUP = "<img src=x><b>bold</b>"
ONCE = {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox", "command": ["sleep", "5"]}]}}


@pytest.fixture(scope="module", params=BROWSERS)
def browser(request, tmp_path_factory):
    with BROWSERS[request.param](tmp_path_factory.mktemp("profile")) as driver:
        yield driver


@pytest.fixture(scope="module")
def served(browser):
    """A new cluster for each browser."""
    with Page(3, control_planes=3) as page:
        yield page


def until(browser, condition):
    # Between two calls, a refresh of the page may replace an element, or move it under the header. No click has been delivered then.
    after_refresh = [StaleElementReferenceException, ElementClickInterceptedException]
    return WebDriverWait(browser, 90, 0.1, after_refresh).until(lambda _: condition())


def texts(browser, selector):
    return browser.execute_script("return [...document.querySelectorAll(arguments[0])].map(each => each.textContent)", selector)


def type_over(element, text):
    element.send_keys(Keys.CONTROL, "a")  # Firefox's driver releases the key only at the end of a call
    element.send_keys(text)


def click(browser, selector):
    script = "const found = document.querySelector(arguments[0]); found?.scrollIntoView({block: 'center'}); return found"
    until(browser, lambda: (element := browser.execute_script(script, selector)) and not element.click())
    until(browser, lambda: not texts(browser, "body.busy"))


def test_a_deployment_is_applied_explained_and_replaced_after_a_node_fails(browser, served):
    browser.get(served.ui_url)
    click(browser, "#apply")
    assert texts(browser, "#applied")[0].startswith("Applied Deployment default/web.") and "token" not in browser.current_url
    click(browser, "[data-advance='1m']")
    until(browser, lambda: len(texts(browser, "#nodes .pod.Running")) == 6)
    doomed = set(texts(browser, "[data-key=node-1] .pod"))

    click(browser, "[data-key=node-1] .pod")
    row = until(browser, lambda: texts(browser, "#scores .chosen td"))
    name = texts(browser, "#pod-name")[0].partition("/")[2]
    expected = served.cluster.explain(name)
    assert row[:3] == ["node-1", "pass", str(expected["totals"]["node-1"])]
    assert dict(zip(texts(browser, "#scores th")[3:], map(int, row[3:]))) == expected["scores"]["node-1"]
    path = "kubectl.*etcd master.*deployment-controller.*replicaset-controller.*kube-scheduler.*kubelet node-1"
    assert re.search(path, texts(browser, "#steps")[0])

    click(browser, "[aria-label='Fail node-1']")
    click(browser, "[data-advance='6m']")
    click(browser, "[data-advance='1m']")
    until(browser, lambda: set(texts(browser, "[data-key=node-1] .pod.Terminating")) == doomed)
    assert len(set(texts(browser, "#nodes .pod.Running")) - doomed) == 6 and texts(browser, "#nodes .badge") == ["NotReady"]

    replicas = browser.find_element("css selector", "[aria-label='Replicas of web']")
    replicas.clear()
    replicas.send_keys("9")
    click(browser, "[aria-label='Scale web']")
    click(browser, "[data-advance='1m']")
    until(browser, lambda: re.search(r"The Pod requests .*cpu", texts(browser, "#waits")[0]))
    click(browser, "#waits .pod")
    until(browser, lambda: "NodeResourcesFit: Insufficient cpu" in texts(browser, "#scores td"))
    click(browser, "[aria-label='Restore node-1']")
    click(browser, "[data-advance='1m']")
    until(browser, lambda: len(texts(browser, "#nodes .pod.Running")) == 9)
    assert texts(browser, "#error") == [""] and log_of(browser, "browser") == []


def test_a_new_leader_is_elected_after_etcds_leader_is_killed(browser, served):
    def leader_and_term():
        return re.match(r"etcd: leader (\S+), term (\d+)", texts(browser, "#etcd")[0])

    browser.get(served.ui_url)
    leader, term = until(browser, leader_and_term).groups()
    click(browser, f"[aria-label='Fail {leader}']")
    until(browser, lambda: texts(browser, "#etcd")[0].startswith("etcd: no leader"))
    click(browser, "[data-advance='10s']")
    successor, next_term = until(browser, leader_and_term).groups()
    assert successor != leader and int(next_term) > int(term)
    click(browser, f"[aria-label='Restore {leader}']")
    click(browser, "[data-advance='1m']")
    until(browser, lambda: texts(browser, "#hosts .badge").count("follower") == 2)


def test_the_keyboard_applies_scales_and_deletes_without_losing_its_place(browser):
    def press(selector, text=""):
        until(browser, lambda: texts(browser, selector))
        element = browser.find_element("css selector", selector)
        if text:
            type_over(element, text)
        element.send_keys(Keys.ENTER)
        until(browser, lambda: not texts(browser, "body.busy"))
        return browser.execute_script("return document.activeElement.matches(arguments[0])", selector)

    with Page(2) as page:
        browser.get(page.ui_url)
        assert press("#apply") and press("[aria-label='Replicas of web']", "2")
        assert press("[data-advance='1m']")
        until(browser, lambda: len(texts(browser, "#nodes .pod.Running")) == 2)
        assert press("[aria-label$=' node-2']") and not press("[aria-label^='End fail-node']")
        assert browser.switch_to.active_element.tag_name == "main"
        assert press("#delete") and texts(browser, "#applied")[0].startswith("Deleted Deployment default/web.")
        assert press("#delete") and texts(browser, "#applied")[0].startswith("Not found: Deployment default/web.")
        page.cluster.apply({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "once"}, "spec": {"template": ONCE}})
        press("[data-advance='1m']")
        until(browser, lambda: len(texts(browser, "#nodes .pod")) == len(texts(browser, "#nodes .pod.Succeeded")) == 1)
        press("[aria-label='Delete once']")
        assert browser.switch_to.active_element.tag_name == "section"
        press("[data-advance='1m']")
        until(browser, lambda: not texts(browser, "#nodes .pod"))
        assert texts(browser, "#error") == [""]


def double_click(browser, selector):
    """Click twice in one place, with the page's update in between."""
    element = until(browser, lambda: browser.find_elements("css selector", selector))[0]
    ActionChains(browser, duration=0).move_to_element(element).click().pause(0.15).click().perform()
    until(browser, lambda: not texts(browser, "body.busy"))


def test_a_double_click_acts_once(browser):
    with Page(2) as page:
        page.cluster.apply(builders.deployment("first", 1), builders.deployment("second", 1))
        browser.get(page.ui_url)
        double_click(browser, "[aria-label='Delete first']")
        assert [each["name"] for each in page.state()["workloads"]] == ["second"]
        double_click(browser, "[aria-label='Fail node-1']")
        assert [each["kind"] for each in page.state()["faults"]] == ["fail-node"]


def test_a_lost_quorum_is_named_and_a_write_is_then_not_confirmed(browser):
    with Page(3, control_planes=3) as page:
        browser.get(page.ui_url)
        click(browser, "[aria-label='Fail master-1']")
        assert texts(browser, "#outage") == [""]
        click(browser, "[aria-label='Fail master-2']")
        assert re.match(r"etcd has lost its quorum.*no Pod is scheduled", texts(browser, "#outage")[0])
        before = page.state()["now"]
        click(browser, "#apply")
        assert texts(browser, "#applied")[0] == "Not confirmed, since the control plane was down. The change may still take effect."
        assert page.state()["now"] == before
        click(browser, "[aria-label='Restore master-1']")
        assert texts(browser, "#outage") == [""]


def test_a_pod_that_had_one_possible_node_shows_that_decision(browser):
    with Page(2) as page:
        for name in ("first", "second"):
            page.cluster.apply(builders.pod(name, cpu="5"))
            page.cluster.advance("1m")
        page.cluster.delete("Pod", "first")
        page.cluster.advance("1m")
        browser.get(page.ui_url)
        click(browser, "[aria-label='default/second: Running']")
        until(browser, lambda: texts(browser, "#scores .chosen"))
        assert texts(browser, "#scores p")[0] == "When it was scheduled, 1 of 2 nodes could take it."
        assert "NodeResourcesFit: Insufficient cpu" in texts(browser, "#scores td")


def test_a_node_of_a_dump_that_would_not_win_now_was_chosen_earlier(browser, tmp_path):
    cluster = Cluster(1)
    cluster.apply(builders.pod("early", cpu="1"), builders.pod("neighbour", cpu="4"))
    cluster.run_until_converged().save(tmp_path / "saved.json")
    with Page(0, dumps=(str(tmp_path / "saved.json"),)) as page:
        browser.get(page.ui_url)
        click(browser, "[aria-label='default/early: Running']")
        until(browser, lambda: texts(browser, "#scores .chosen"))
        assert "explained as if it arrived now" in texts(browser, "#scores p")[0]
        assert not texts(browser, "#earlier")
        page.cluster.add_nodes(1)
        page.cluster.advance("1m")
        assert re.search("node-1, was chosen earlier.*node-2 would win", until(browser, lambda: texts(browser, "#earlier"))[0])


def test_a_search_finds_shown_names_in_any_case_and_pending_pods(browser):
    def search(text):
        type_over(browser.find_element("css selector", "#search"), text)
        until(browser, lambda: len(texts(browser, "#nodes .card")) == 1)
        return texts(browser, "#nodes .pod")

    with Page(2) as page:
        page.cluster.apply(builders.deployment("web", 2), builders.pod("huge", cpu="100"))
        page.cluster.advance("1m")
        browser.get(page.ui_url)
        shown_name = until(browser, lambda: texts(browser, "#nodes .pod"))[0]
        until(browser, lambda: search(shown_name.upper()) == [shown_name])
        until(browser, lambda: search("Huge") == ["huge"])


def test_a_search_names_the_found_pod_on_a_crowded_node(browser):
    with Page(1) as page:
        page.cluster.apply(builders.deployment("web", 12), builders.pod("needle"))
        page.cluster.advance("1m")
        browser.get(page.ui_url)
        type_over(browser.find_element("css selector", "#search"), "needle")
        until(browser, lambda: texts(browser, "#nodes .pod") == ["needle"])
        assert texts(browser, "#nodes .note") == ["… and 12 more"]
        type_over(browser.find_element("css selector", "#search"), "node-1")
        until(browser, lambda: len(texts(browser, "#nodes .pod")) == 13)


def test_a_header_with_an_outage_does_not_cover_the_selected_pods_name(browser):
    box_of = "return document.querySelector(arguments[0]).getBoundingClientRect().toJSON()"
    size = browser.get_window_size()
    with Page(1, control_planes=3) as page:
        page.cluster.apply(builders.deployment("web", 1))
        page.cluster.advance("1m")
        browser.get(page.ui_url)
        click(browser, "[aria-label='Fail master-1']")
        click(browser, "[aria-label='Fail master-2']")
        browser.set_window_size(500, 700)
        click(browser, "#nodes .pod")
        until(browser, lambda: texts(browser, "#scores .chosen"))
        header, name = (browser.execute_script(box_of, selector) for selector in ("header", "#pod-name"))
        browser.set_window_size(size["width"], size["height"])
        assert 0 <= name["top"] - header["bottom"] < 100


def test_a_small_window_shows_the_result_and_a_reload_keeps_the_manifest_and_the_selection(browser):
    is_in_view = "const box = document.getElementById('applied').getBoundingClientRect(); return box.top > 0 && box.bottom <= innerHeight"
    size = browser.get_window_size()
    with Page(2) as page:
        browser.get(page.ui_url)
        browser.set_window_size(1000, 500)
        manifest = browser.find_element("css selector", "#manifest")
        manifest.send_keys("# edited")
        browser.execute_script("document.getElementById('apply').scrollIntoView({block: 'end'})")
        browser.find_element("css selector", "#apply").click()
        until(browser, lambda: texts(browser, "#applied")[0] and not texts(browser, "body.busy"))
        was_in_view = browser.execute_script(is_in_view)
        browser.set_window_size(size["width"], size["height"])
        assert was_in_view
        click(browser, "[data-advance='1m']")
        click(browser, "#nodes .pod")
        name = until(browser, lambda: texts(browser, "#pod-name")[0])
        browser.refresh()
        until(browser, lambda: texts(browser, "#pod-name") == [name])
        assert "# edited" in browser.find_element("css selector", "#manifest").get_property("value")


def test_a_bare_pod_can_be_deleted(browser):
    with Page(1) as page:
        page.cluster.apply(builders.pod("bare"))
        browser.get(page.ui_url)
        click(browser, "[aria-label='Delete bare']")
        click(browser, "[data-advance='1m']")
        assert page.cluster.list("Pod") == []


def send(browser, button, *objects):
    """Enter a manifest, click Apply or Delete, and return the lines of the result."""
    script = "const box = document.getElementById('manifest'); box.value = arguments[0]; box.dispatchEvent(new Event('input'))"
    browser.execute_script(script, "\n---\n".join(map(json.dumps, objects)))
    click(browser, button)
    return [line for line in texts(browser, "#applied")[0].splitlines() if not line.startswith("The clock is paused")]


def node_port_service(name):
    spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def states_of_workloads(browser):
    return dict(zip(texts(browser, "#workloads b"), texts(browser, "#workloads .note")))


@pytest.mark.parametrize("hosts", [1, 3])
def test_each_object_of_a_manifest_that_fails_in_part_has_a_line(browser, hosts):
    web = builders.deployment("web", 1)
    with Page(1, control_planes=hosts) as page:
        browser.get(page.ui_url)
        refusal, *others = send(browser, "#apply", node_port_service("a"), node_port_service("b"), web)
        assert others == ["Applied Service default/a.", "Applied Deployment default/web."]
        assert re.match("Refused Service default/b: .*port is already allocated", refusal)
        assert [each.strip() for each in texts(browser, "#applied .bad")] == [refusal]
        assert {each["metadata"]["name"] for each in page.cluster.list("Service")} == {"a", "kubernetes"}
        assert list(states_of_workloads(browser)) == ["web"]

        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}
        refusal, *others = send(browser, "#delete", web, namespace, node_port_service("a"))
        assert others == ["Deleted Deployment default/web.", "Deleted Service default/a."]
        assert re.match("Refused Namespace default: .*may not be deleted", refusal)
        assert page.cluster.list("Deployment") == []


def test_a_refusal_at_the_end_of_a_long_manifest_is_in_view(browser):
    script = """
        const box = document.getElementById("applied").getBoundingClientRect();
        const line = document.querySelector("#applied .bad").getBoundingClientRect();
        return box.top <= line.top + 1 && line.bottom <= box.bottom;
    """
    config_maps = [builders.config_map(f"settings-{index}") for index in range(30)]
    with Page(1) as page:
        browser.get(page.ui_url)
        send(browser, "#apply", *config_maps)
        browser.execute_script("document.getElementById('applied').scrollTop = 200")
        send(browser, "#apply", *config_maps, node_port_service("a"), node_port_service("b"))
        assert browser.execute_script(script)


def test_errors_are_plain_and_stay_after_a_reload(browser):
    with Page(1) as page:
        page.cluster.apply(builders.deployment("web", 1))
        browser.get(page.ui_url)
        lines = send(browser, "#apply", builders.deployment("web", -1))
        assert "spec.replicas" in lines[0] and lines[1:] == ["Nothing was applied."]
        type_over(browser.find_element("css selector", "[aria-label='Replicas of web']"), "99999999999")
        click(browser, "[aria-label='Scale web']")
        browser.refresh()
        until(browser, lambda: states_of_workloads(browser))
        assert texts(browser, "#applied.bad") == ["\n".join(lines)]
        assert texts(browser, "#error") == ["The number of replicas must be a whole number from 0 to 2,147,483,647."]


def test_a_message_goes_when_it_is_no_longer_true_and_can_be_closed(browser):
    def scale_too_far():
        type_over(browser.find_element("css selector", "[aria-label='Replicas of web']"), "99999999999")
        click(browser, "[aria-label='Scale web']")
        assert texts(browser, "#error") != [""]

    port = free_port()
    with Page(1, ui_port=port) as page:
        browser.get(page.ui_url)
        click(browser, "#apply")
        assert "The clock is paused" in texts(browser, "#applied")[0]
        click(browser, "#pause")
        assert texts(browser, "#applied") == ["Applied Deployment default/web."]
        click(browser, "#pause")
        scale_too_far()
        send(browser, "#apply", builders.config_map())
        assert texts(browser, "#error") == [""]
        scale_too_far()
        click(browser, "#close-error")
        click(browser, "#close-applied")
        browser.refresh()
        until(browser, lambda: states_of_workloads(browser))
        assert texts(browser, "#error, #applied") == ["", ""]
        send(browser, "#apply", builders.config_map())
    until(browser, lambda: "does not respond" in texts(browser, "#error")[0])
    with Page(1, ui_port=port) as page:
        browser.get(page.ui_url)  # only the fragment differs, so the page is not loaded again
        until(browser, lambda: texts(browser, "#error, #applied") == ["", ""] and not texts(browser, "#workloads b"))


def test_a_long_advance_shows_its_progress_and_pause_stops_it(browser):
    """The kubelet rejects the Pods that do not fit, and the ReplicaSet replaces them without end."""
    with Page(1) as page:
        page.cluster.apply(builders.deployment("web", 6, cpu="2", pod={"nodeName": "node-1"}))
        browser.get(page.ui_url)
        before = until(browser, lambda: texts(browser, "#now")[0])
        browser.find_element("css selector", "[data-advance='1h']").click()
        until(browser, lambda: texts(browser, "#mode") == ["advancing"] and texts(browser, "#now")[0] > before)
        assert texts(browser, "#pause:not([aria-disabled])") == ["Pause"]
        click(browser, "#pause")
        assert texts(browser, "#mode, #pause, #error") == ["paused", "Run", ""]
        stopped = page.state()["now"]
        assert stopped < "2026-01-01T01"
        assert page.state()["now"] == stopped


def test_the_tiles_name_the_workloads(browser):
    template = builders.deployment("node-exporter")["spec"]
    spec = {"selector": template["selector"], "template": template["template"]}
    with Page(1) as page:
        page.cluster.apply({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "node-exporter"}, "spec": spec})
        page.cluster.apply(job("db-migration", {}), job("db-rollback", {}), builders.deployment("web-frontend"))
        page.cluster.advance("1m")
        browser.get(page.ui_url)
        names = until(browser, lambda: texts(browser, "#nodes .pod"))
        assert sorted(name.rpartition("-")[0] for name in names) == ["db-migration", "db-rollback", "node-exporter", "web-frontend"]


def test_a_pods_panel_says_why_it_has_failed_or_has_no_scheduler(browser):
    failing = job("failing", {"kubesim.dev/run-for": "1s", "kubesim.dev/exit-code": "3"}, backoffLimit=0)
    with Page(1) as page:
        page.cluster.apply(failing, builders.pod("foreign", schedulerName="other"))
        page.cluster.advance("1m")
        browser.get(page.ui_url)
        click(browser, "#nodes .pod.Failed")
        until(browser, lambda: "exited with code 3 (Error)" in texts(browser, "#pod-state")[0])
        click(browser, "#waits .pod")
        [wait] = (each.partition(" waits for ")[2] for each in texts(browser, "#waits p") if "foreign" in each)
        until(browser, lambda: texts(browser, "#pod-state") == [f"Pending. It waits for {wait}"])
        assert "no profile" not in texts(browser, "#scores")[0]


def test_the_page_says_why_no_pod_of_a_failed_node_is_evicted(browser):
    with Page(4) as page:
        page.cluster.apply(builders.deployment("web", 4))
        page.cluster.advance("1m")
        browser.get(page.ui_url)
        for number, hint in enumerate(["evicted 5 min later", "evicted 5 min later", "At least 55 %", "All nodes are down"], 1):
            click(browser, f"[aria-label='Fail node-{number}']")
            assert [hint in each for each in texts(browser, "#faults .note")] == [True] * number
        click(browser, "[data-advance='6m']")
        click(browser, "[data-advance='6m']")
        assert all("All nodes are down" in each for each in texts(browser, "#faults .note"))
        assert not texts(browser, "#nodes .pod.Terminating")


def test_the_fault_of_a_manifest_is_named_while_the_quorum_is_lost(browser):
    with Page(1, control_planes=3) as page:
        page.cluster.apply(builders.deployment("old", 1))
        browser.get(page.ui_url)
        click(browser, "[aria-label='Fail master-1']")
        click(browser, "[aria-label='Fail master-2']")
        for name in ("old", "new"):
            fault, verdict = send(browser, "#apply", builders.deployment(name, -1))
            assert "spec.replicas" in fault and verdict == "Nothing was applied."
        lines = send(browser, "#apply", builders.deployment("new", 1), node_port_service("a"))
        assert [line.partition(", since")[0] for line in lines] == [
            "Deployment default/new: Not confirmed",
            "Service default/a: Not confirmed",
        ]


def test_the_buttons_wait_for_a_slow_answer(browser):
    hold_writes = """
        const send = fetch, gate = new Promise((open) => { window.openGate = open; });
        window.fetch = async (path, options) => (options.method !== "GET" && await gate, send(path, options));
    """
    with Page(1) as page:
        browser.get(page.ui_url)
        [fail] = until(browser, lambda: browser.find_elements("css selector", "[aria-label='Fail node-1']"))
        browser.execute_script(hold_writes)
        fail.click()
        fail.send_keys(Keys.ENTER)
        ActionChains(browser).pause(0.7).click(fail).perform()  # too late for a double click, and after another poll
        assert fail.get_attribute("aria-disabled") == "true"
        browser.execute_script("openGate()")
        until(browser, lambda: not texts(browser, "body.busy"))
        assert len(page.state()["faults"]) == 1
        assert not texts(browser, "[aria-disabled]")


def test_every_workload_and_every_pod_can_be_deleted(browser):
    spec = {"schedule": "0 3 * * *", "jobTemplate": {"spec": {"template": ONCE}}}
    cron_job = {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"}, "spec": spec}
    with Page(1) as page:
        page.cluster.apply(cron_job, workload("ReplicaSet", "set", replicas=1))
        page.cluster.advance("1m")
        browser.get(page.ui_url)
        click(browser, "#nodes .pod")
        doomed = until(browser, lambda: texts(browser, "#pod-name")[0]).partition("/")[2]
        click(browser, "#delete-pod")
        click(browser, "[data-advance='1m']")
        [successor] = page.cluster.list("Pod")
        assert successor["metadata"]["name"] != doomed
        assert states_of_workloads(browser) == {"nightly": "CronJob, 0 3 * * *, 0 active", "set": "ReplicaSet, 1 of 1 ready"}
        click(browser, "[aria-label='Delete nightly']")
        click(browser, "[aria-label='Delete set']")
        assert page.cluster.list("CronJob") == page.cluster.list("ReplicaSet") == []

        page.cluster.apply(builders.deployment(f"web-{number:02}", 0) for number in range(51))
        click(browser, "[aria-label='Next workloads']")
        click(browser, "[aria-label='Delete web-50']")
        assert len(page.cluster.list("Deployment")) == len(states_of_workloads(browser)) == 50


def test_a_job_shows_its_true_state(browser):
    queue = job("queue", {"kubesim.dev/run-for": "90s"}, parallelism=3)
    failing = job("failing", {"kubesim.dev/run-for": "1s", "kubesim.dev/exit-code": "1"}, backoffLimit=0)
    with Page(1) as page:
        page.cluster.apply(queue, failing)
        browser.get(page.ui_url)
        click(browser, "[data-advance='1m']")
        failure = "Job, failed (BackoffLimitExceeded): 0 of 1 done, 1 failed"
        assert states_of_workloads(browser) == {"queue": "Job, 0 done, 3 active", "failing": failure}
        click(browser, "[data-advance='1m']")
        assert states_of_workloads(browser)["queue"] == "Job, complete: 3 done"


def test_a_pod_on_a_failed_node_is_terminating_and_one_on_a_missing_node_is_found(browser):
    with Page(1) as page:
        page.cluster.apply(builders.pod("bare"))
        page.cluster.advance("1m")
        browser.get(page.ui_url)
        click(browser, "[aria-label='Fail node-1']")
        click(browser, "[aria-label='Delete bare']")
        assert states_of_workloads(browser) == {"bare": "Pod, terminating"}
        page.cluster.apply(builders.pod("stray", nodeName="missing"))
        type_over(browser.find_element("css selector", "#search"), "stray")
        click(browser, "#nodes [aria-label='default/stray: Pending']")
        until(browser, lambda: texts(browser, "#pod-state")[0].startswith("Pending on missing."))
        assert texts(browser, "#error") == [""]


def test_the_advice_for_a_bare_pod_can_be_followed(browser):
    advice = "lower the request for cpu.*To change this Pod, delete it first, and then apply it again"
    with Page(1) as page:
        browser.get(page.ui_url)
        send(browser, "#apply", builders.pod("huge", cpu="100"))
        click(browser, "[data-advance='10s']")
        click(browser, "#waits .pod")
        until(browser, lambda: re.search(advice, texts(browser, "#pod-state")[0]))
        assert re.search(advice, texts(browser, "#waits")[0])
        click(browser, "#delete-pod")
        send(browser, "#apply", builders.pod("huge", cpu="1"))
        click(browser, "[data-advance='1m']")
        assert states_of_workloads(browser) == {"huge": "Pod, running"}


def test_the_refusal_of_a_real_webhook_is_shown(browser, tmp_path):
    with Page(1, control_planes=3) as page, guarded_by_a_webhook(page, tmp_path):
        browser.get(page.ui_url)
        refusal, verdict = send(browser, "#apply", builders.config_map("secret"))
        assert refusal.endswith("denied the request: no secrets here") and verdict == "Nothing was applied."


def test_users_text_stays_text(browser, served):
    spec = {"containers": [{"name": "main", "image": MARKUP.replace(" ", "/")}], "nodeSelector": {"no": "where"}}
    served.cluster.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "marked"}, "spec": spec})
    browser.get(served.ui_url)
    click(browser, "[aria-label='default/marked: Pending']")
    until(browser, lambda: "<b>bold</b>" in texts(browser, "#steps")[0])
    browser.execute_script("document.getElementById('manifest').value = arguments[0]", json.dumps({"apiVersion": "v1", "kind": MARKUP}))
    click(browser, "#apply")
    assert texts(browser, "#applied.bad") and texts(browser, "img, #applied b, #steps b") == []


def test_a_page_from_another_origin_can_neither_read_nor_act(browser, served, tmp_path):
    """Not even with the token."""
    (tmp_path / "index.html").write_text("<!doctype html><title>other</title>")
    attempts = """
        const [base, token, done] = arguments, headers = {Authorization: `Bearer ${token}`}, body = '{"duration": "1h"}';
        Promise.allSettled([
            fetch(`${base}/kubesim/ui/cluster`, {headers}), fetch(`${base}/kubesim/ui/cluster`), fetch(`${base}/page.js`),
            fetch(`${base}/kubesim/advance`, {method: "POST", headers, body}),
            fetch(`${base}/kubesim/advance`, {method: "POST", mode: "no-cors", body}).then(reply => reply.json()),
            new Promise((framed, refused) => {
                const frame = Object.assign(document.createElement("iframe"), {src: `${base}/#token=${token}`, onload: refused});
                document.body.append(frame);
            }),
        ]).then(results => done(results.map(each => each.status)));
    """
    before = served.state()["now"]
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as other:
        threading.Thread(target=other.serve_forever, daemon=True).start()
        browser.get(f"http://127.0.0.1:{other.server_port}/")
        outcomes = browser.execute_async_script(attempts, f"http://{served.host}", served.token)
        other.shutdown()
    assert outcomes == ["rejected"] * 6 and served.state()["now"] == before
    browser.switch_to.frame(0)
    assert texts(browser, "#apply") == []
    browser.switch_to.default_content()
