"""HTTP extenders: their configuration, each verb, and the HTTP transport. Responses have lower-case keys, which Go reads too."""

import json
import socket
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import pytest

from kubesim import Cluster
from kubesim.apiserver.requests import bind
from kubesim.hosting.extender_http import post_json
from kubesim.scheduler import SchedulingEngine
from kubesim.scheduler.config.configuration import ConfigurationError, read_configuration
from kubesim.testing import builders
from tests.scheduler.builders import node, pod

Object = dict[str, Any]
URL = "http://extender.example.com/scheduler"


def engine_with(door: Any, **entry: Any) -> SchedulingEngine:
    config = read_configuration({"extenders": [{"urlPrefix": URL, "filterVerb": "filter", **entry}]})
    engine = SchedulingEngine(config, extender_transport=door)
    for name in ("n1", "n2", "n3"):
        engine.add_node(node(name))
    return engine


def answering(calls: list[Any], **answers: Any) -> Any:
    def door(url: str, body: Object, timeout_ns: int) -> Any:
        calls.append((url, sorted(key for key in body if body[key] is not None), timeout_ns))
        answer = answers[url.rpartition("/")[2]]
        if isinstance(answer, Exception):
            raise answer
        return answer

    return door


def test_an_extender_filters_and_gives_points() -> None:
    calls: list[Any] = []
    door = answering(
        calls,
        filter={"nodenames": ["n2", "n3"], "failedNodes": {"n1": "no licence"}},
        prioritize=[{"host": "n2", "score": 1}, {"host": "n3", "score": 9}],
    )
    engine = engine_with(door, prioritizeVerb="prioritize", weight=5, nodeCacheCapable=True, httpTimeout="2s")
    assert engine.schedule(pod("p", "1")).node_name == "n3"
    assert (f"{URL}/filter", ["NodeNames", "Pod"], 2_000_000_000) in calls
    explained = engine.explain(pod("q", "1"))
    assert explained["rejected"]["n1"][1].reasons == ("no licence",)
    assert explained["scores"]["n3"][f"Extender 0 {URL}"] == 9 * 10 * 5


def test_whole_nodes_are_sent_to_one_that_does_not_know_them_and_its_reasons_are_told() -> None:
    calls: list[Any] = []
    door = answering(calls, filter={"nodes": {"items": []}, "failedAndUnresolvableNodes": {"n1": "burnt"}, "failedNodes": {"n2": "busy"}})
    decision = engine_with(door).schedule(pod("p", "1"))
    assert calls[0][1] == ["Nodes", "Pod"]
    assert decision.message.startswith("0/3 nodes are available: 1 burnt, 1 busy, 1 node(s) didn't pass the extender.")


FAILURES = [
    (OSError("connection refused"), "connection refused"),
    ({"Error": "no database"}, "no database"),
    (["n1"], "does not have the type of that verb: ['n1']"),
    ({"NodeNames": 7}, "does not have the type of that verb"),
]


@pytest.mark.parametrize(("response", "message"), FAILURES)
def test_a_failed_filter_call_is_an_error_and_preempts_no_pod(response, message):
    engine = engine_with(answering([], filter=response))
    engine.add_pod(pod("low", "3", on="n1", priority=1))
    decision = engine.schedule(pod("p", "3", priority=10))
    assert (decision.result, decision.post_filter) == ("error", None)
    assert message in decision.message


@pytest.mark.parametrize(("response", "message"), FAILURES)
def test_a_failed_ignorable_extender_is_skipped_with_one_warning(response, message):
    engine = engine_with(answering([], filter=response), ignorable=True)
    with pytest.warns(RuntimeWarning, match="went on without its verb filter") as caught:
        assert all(engine.schedule(pod(name, "1")).node_name for name in "ab")
    assert [str(each.message) for each in caught] == engine.profile_set.plugin_warnings()
    assert message in engine.profile_set.plugin_warnings()[0]


@pytest.mark.parametrize(
    ("names", "has_cache", "warning"), [(["n2", "gone"], True, "which it was not offered"), (["n2"], False, "only with nodeCacheCapable")]
)
def test_a_response_that_kube_scheduler_would_not_accept_works_with_a_warning(names, has_cache, warning):
    engine = engine_with(answering([], filter={"nodenames": names}), nodeCacheCapable=has_cache)
    with pytest.warns(RuntimeWarning, match=warning):
        assert engine.schedule(pod("p", "1")).node_name == "n2"


def test_a_function_may_change_its_request_and_return_it():
    def transport(url, body, timeout_ns):
        if url.endswith("filter"):
            body["NodeNames"] = []
            return body
        victims = body["NodeNameToMetaVictims"]["n1"]
        assert victims == {"Pods": [{"UID": "uid-low"}], "NumPDBViolations": 0}
        return body

    engine = engine_with(transport, nodeCacheCapable=True, preemptVerb="preempt")
    engine.add_pod(pod("low", "3", on="n1", priority=1))
    assert engine.schedule(pod("p", "3", priority=10)).post_filter.node_name == "n1"


@pytest.mark.parametrize("score", [-(10**15), 0, 10**15])
def test_scores_outside_their_range_count_exactly(score):
    scores = [{"Host": name, "Score": score + (name == "n2")} for name in ("n1", "n2", "n3")]
    engine = engine_with(answering([], prioritize=scores), filterVerb="", prioritizeVerb="prioritize", weight=1)
    assert engine.schedule(pod("p", "1")).node_name == "n2"


def test_a_cluster_without_a_transport_converges():
    cluster = Cluster(nodes=1, scheduler_config={"extenders": [{"urlPrefix": URL, "filterVerb": "filter"}]})
    cluster.apply(builders.pod("p"))
    cluster.run_until_converged()
    assert "no extender transport" in cluster.get("Pod", "p")["status"]["conditions"][0]["message"]


def test_only_pods_with_its_resources_are_its_business() -> None:
    calls: list[Any] = []
    engine = engine_with(answering(calls, filter={"nodenames": []}), managedResources=[{"name": "example.com/gpu"}], nodeCacheCapable=True)
    assert engine.schedule(pod("p", "1")).node_name
    assert calls == []
    assert not engine.schedule(pod("q", "1", extra={"example.com/gpu": "1"})).node_name


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ({"urlPrefix": URL, "verb": "x"}, 'unknown field "extenders[0].verb"'),
        ({"urlPrefix": URL, "prioritizeVerb": "p"}, "extenders[0].weight: Invalid value: 0: must have a positive weight applied to it"),
        (
            {"urlPrefix": URL, "managedResources": [{"name": "cpu"}]},
            'extenders[0].managedResources[0].name: Invalid value: "cpu": is an invalid extended resource name',
        ),
        (
            {"urlPrefix": URL, "managedResources": [{"name": "a.com/b"}, {"name": "a.com/b"}]},
            'extenders[0].managedResources[1].name: Invalid value: "a.com/b": duplicate extender managed resource name',
        ),
        ({"filterVerb": "f"}, 'extenders[0].urlPrefix: Invalid value: "": expected a URL'),
        ({"urlPrefix": URL, "httpTimeout": "soon"}, 'extenders[0].httpTimeout: Invalid value: "soon"'),
    ],
)
def test_a_wrong_entry_is_refused(entry: Object, message: str) -> None:
    with pytest.raises(ConfigurationError) as caught:
        read_configuration({"extenders": [entry]})
    assert message in str(caught.value)


def test_two_binders_are_refused() -> None:
    with pytest.raises(ConfigurationError, match='"found 2 extenders implementing bind": only one extender can implement bind'):
        read_configuration({"extenders": [{"urlPrefix": URL, "bindVerb": "b"}] * 2})


def test_what_an_extender_counts_the_scheduler_may_ignore() -> None:
    gpus = {"name": "example.com/gpu", "ignoredByScheduler": True}
    engine = engine_with(answering([], filter={"nodenames": ["n2"]}), managedResources=[gpus], nodeCacheCapable=True)
    assert engine.schedule(pod("p", "1", extra={"example.com/gpu": "7"})).node_name == "n2"


LOW = {"priority": 1}
VICTIMS: dict[str, tuple[Object, Any, str]] = {
    "it drops a node": ({}, {"n2": ["uid-b2"]}, "n2"),
    "it names another victim": ({}, {"n1": ["uid-a1"]}, "n1"),
    "it leaves none": ({}, {}, "preemption: no candidate node for preemption"),
    "no victims": ({}, {"n1": []}, 'preemption: expected at least one victim pod on node "n1"'),
    "no victims, ignorable": ({"ignorable": True}, {"n1": [], "n3": ["uid-c3"]}, "n3"),
    "a victim that is not there": (
        {},
        {"n1": ["uid-b2"]},
        f"preemption: extender: {URL} claims to preempt pod (UID: uid-b2) on node: n1, but the pod is not found on that node",
    ),
    "nobody answers": ({}, OSError("connection refused"), "preemption: connection refused"),
    "nobody answers, ignorable": ({"ignorable": True}, OSError("connection refused"), "n1 n2 n3"),  # the seed decides
}


@pytest.mark.filterwarnings("ignore:.* went on without its verb preempt")
@pytest.mark.parametrize("name", VICTIMS)
@pytest.mark.parametrize("knows", [True, False])
def test_preemption(name: str, knows: bool) -> None:
    entry, named, expected = VICTIMS[name]
    calls: list[Any] = []
    met = named if isinstance(named, Exception) else {node: {"pods": [{"uid": uid} for uid in uids]} for node, uids in named.items()}
    answer = met if isinstance(met, Exception) else {"nodeNameToMetaVictims": met}
    engine = engine_with(answering(calls, preempt=answer), filterVerb="", preemptVerb="preempt", nodeCacheCapable=knows, **entry)
    for name, on in (("a1", "n1"), ("b2", "n2"), ("c3", "n3")):
        engine.add_pod(pod(name, "3", on=on, **LOW))
    decision = engine.schedule(pod("p", "3", priority=10))
    outcome = decision.post_filter
    assert outcome is not None
    assert calls[0][1] == ["NodeNameToMetaVictims" if knows else "NodeNameToVictims", "Pod"]
    if outcome.node_name:
        assert outcome.node_name in expected.split()
    else:
        assert outcome.message.endswith(expected)


def test_an_extender_is_not_asked_to_bind_a_pod_of_a_dump() -> None:
    original = Cluster(nodes=1)
    original.apply(builders.pod("waiting"))
    dump = [each for kind in ("Namespace", "Node", "Pod") for each in original.list(kind)]
    urls: list[str] = []
    config = read_configuration({"extenders": [{"urlPrefix": URL, "bindVerb": "bind"}]})
    cluster = Cluster.from_snapshot(dump, scheduler_config=config, extender_transport=lambda url, body, timeout_ns: urls.append(url))
    assert cluster.run_for("10s").get("Pod", "waiting")["spec"]["nodeName"] == "node-1"
    assert urls == []


@pytest.mark.parametrize("failure", ["", "out of licences"])
def test_an_extender_binds(failure: str) -> None:
    world: dict[str, Cluster] = {}
    asked: list[Object] = []

    def door(url: str, body: Object, timeout_ns: int) -> Any:
        asked.append(body)
        if failure:
            return {"error": failure}
        world["it"].apiserver.call(bind(body["PodNamespace"], body["PodName"], body["PodUID"], body["Node"]))
        return {}

    config = read_configuration({"extenders": [{"urlPrefix": URL, "bindVerb": "bind"}]})
    cluster = world["it"] = Cluster(nodes=1, scheduler_config=config, extender_transport=door)
    bare = pod("p", "1")
    del bare["metadata"]["uid"]
    cluster.apply([bare])
    cluster.run_for("500ms" if failure else "10s")
    found = cluster.get("Pod", "p")
    body = {
        "PodName": "p",
        "PodNamespace": "default",
        "PodUID": found["metadata"]["uid"],
        "Node": cluster.list("Node")[0]["metadata"]["name"],
    }
    assert asked[0] == body
    if failure:
        assert [(c["reason"], c["message"]) for c in found["status"]["conditions"]] == [("SchedulerError", failure)]
    else:
        assert (len(asked), found["spec"]["nodeName"], found["status"]["phase"]) == (1, body["Node"], "Running")


@pytest.mark.parametrize("control_planes", [1, 3])
def test_a_cluster_calls_its_extender(control_planes: int) -> None:
    config = {"extenders": [{"urlPrefix": URL, "filterVerb": "filter", "nodeCacheCapable": True}]}
    transport = answering([], filter={"nodenames": ["node-4"]})
    cluster = Cluster(nodes=5, control_planes=control_planes, scheduler_config=config, extender_transport=transport)
    for name in "abc":
        bare = pod(name, "100m")
        del bare["metadata"]["uid"]
        cluster.apply([bare])
    cluster.run_for("1m")
    assert [each["spec"].get("nodeName") for each in cluster.list("Pod")] == ["node-4"] * 3


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        answer = b"?" if self.path == "/bad" else json.dumps({"nodenames": body["nodenames"][:1]}).encode()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *arguments: Any) -> None:
        pass


def test_the_real_door() -> None:
    server = HTTPServer(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        url = f"http://127.0.0.1:{server.server_port}"
        assert post_json(f"{url}/filter", {"nodenames": ["a", "b"]}, 120_000_000_000) == {"nodenames": ["a"]}
        with pytest.raises(OSError, match="the response is not JSON"):
            post_json(f"{url}/bad", {"nodenames": []}, 120_000_000_000)
    finally:
        server.shutdown()
        thread.join()
        server.server_close()
    with pytest.raises(OSError):
        post_json(f"{url}/filter", {}, 1_000_000_000)


def test_a_timeout_names_the_way_for_an_extender_that_calls_the_api():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        engine = engine_with(post_json, urlPrefix=f"http://127.0.0.1:{silent.getsockname()[1]}", httpTimeout="50ms")
        with pytest.warns(RuntimeWarning, match="run the real kube-scheduler against `kubesim serve`"):
            assert engine.schedule(pod("p", "1")).result == "error"


def test_an_extender_gets_only_the_sample_of_nodes_and_each_of_equal_pods():
    offers = []
    engine = engine_with(lambda url, body, timeout_ns: offers.append(body["NodeNames"]), nodeCacheCapable=True)
    for number in range(4, 1001):
        engine.add_node(node(f"n{number}"))
    engine.schedule_all([pod(name, "1") for name in "ab"])
    assert list(map(len, offers)) == [420, 420]
    assert set(offers[0]).isdisjoint(offers[1])


@pytest.mark.parametrize("key", ["nodenames", "nodeNames"])
def test_a_function_may_turn_its_request_into_the_response(key):
    def transport(url, body, timeout_ns):
        body[key] = body["NodeNames"][1:2]
        for other in [name for name in body if name != key]:
            del body[other]
        return body

    assert engine_with(transport, nodeCacheCapable=True).schedule(pod("p", "1")).node_name == "n2"


@pytest.mark.parametrize("contradiction", [{"failedNodes": {"n2": "busy"}}, {"nodenames": ["n1"]}])
def test_a_node_that_is_both_passed_and_rejected_passes_with_a_warning(contradiction):
    engine = engine_with(answering([], filter={"nodes": {"items": [node("n2")]}, **contradiction}))
    with pytest.warns(RuntimeWarning, match='both passes and rejects the node "n2"'):
        assert engine.schedule(pod("p", "1")).node_name == "n2"
