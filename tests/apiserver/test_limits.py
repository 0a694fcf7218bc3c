"""Limits of requests and of admission, at their edges and one past them."""

import pytest

from kubesim.api.errors import ApiError
from kubesim.apiserver import api_service_checks, options
from kubesim.apiserver.admission.pod_resize_validator import _shortages
from kubesim.apiserver.aggregated_requests import _decode_response
from kubesim.apiserver.decoding import _body_excerpt
from kubesim.apiserver.outbound import Reply
from kubesim.apiserver.requests import Request, create, delete, get, list_, patch
from kubesim.apiserver.subresources.eviction import _decremented, _may_evict_unready
from kubesim.apiserver.warnings.pods import _port_warnings
from kubesim.kernel.time import MINUTE

from .builders import config_map, pod, service
from .conftest import Api
from .test_dynamic_admission import mutation, policy

PODS = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}


def limit_range(api, type_, **bounds):
    spec = {"limits": [{"type": type_, **bounds}]}
    api(create("limitranges", "default", {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "r"}, "spec": spec}))


@pytest.mark.parametrize(
    ("resources", "why"),
    [
        ([{"requests": {"cpu": "1"}, "limits": {"cpu": "1"}}], ""),
        ([{"requests": {"cpu": "2"}, "limits": {"cpu": "2"}}], ""),
        ([{"requests": {"cpu": "999m"}, "limits": {"cpu": "1"}}], "minimum cpu usage per Pod is 1, but request is 999m"),
        ([{"requests": {"cpu": "2"}, "limits": {"cpu": "2001m"}}], "maximum cpu usage per Pod is 2, but limit is 2001m"),
        ([{"requests": {"cpu": "1"}}], "maximum cpu usage per Pod is 2.  No limit is specified"),
        ([{"limits": {"cpu": "999m"}}, {"requests": {"cpu": "1"}}], "minimum cpu usage per Pod is 1, but limit is 999m"),
        ([{"limits": {"cpu": "1"}}, {"requests": {"cpu": "1001m"}}], "maximum cpu usage per Pod is 2, but request is 2001m"),
        ([{}], "[minimum cpu usage per Pod is 1.  No request is specified, maximum cpu usage per Pod is 2.  No limit is specified]"),
    ],
)
def test_the_bounds_of_a_limit_range_are_allowed_themselves(api, resources, why):
    limit_range(api, "Pod", min={"cpu": "1"}, max={"cpu": "2"})
    containers = [{"name": f"c{number}", "image": "app:1", "resources": each} for number, each in enumerate(resources)]
    outcome = api.outcome(create("pods", "default", pod(spec={"containers": containers})))
    assert outcome == ((403, f'pods "p" is forbidden: {why}') if why else (200, ""))


@pytest.mark.parametrize(("size", "why"), [("1Gi", ""), ("2Gi", ""), ("1023Mi", "minimum {} 1Gi"), ("2049Mi", "maximum {} 2Gi")])
def test_a_limit_range_bounds_the_size_of_claims(api, size, why):
    limit_range(api, "PersistentVolumeClaim", min={"storage": "1Gi"}, max={"storage": "2Gi"})
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c"}, "spec": spec}
    text = f'persistentvolumeclaims "c" is forbidden: {why.format("storage usage per PersistentVolumeClaim is")}, but request is {size}'
    assert api.outcome(create("persistentvolumeclaims", "default", claim)) == ((403, text) if why else (200, ""))


@pytest.mark.parametrize(("port", "code"), [(29_999, 422), (30_000, 200), (32_767, 200), (32_768, 422)])
def test_the_range_of_node_ports(api, port, code):
    assert api.outcome(create("services", "default", service(type="NodePort", ports=[{"port": 80, "nodePort": port}])))[0] == code


def test_the_name_of_a_field_manager_has_at_most_128_bytes():
    assert [len(options._manager_errors("m" * length)) for length in (128, 129)] == [0, 1]


def test_a_whole_number_in_a_query_is_an_int64():
    for accepted, refused in ((2**63 - 1, 2**63), (-(2**63), -(2**63) - 1)):
        assert options.integer(str(accepted)) == accepted
        with pytest.raises(ApiError, match="value out of range"):
            options.integer(str(refused))


@pytest.mark.parametrize(("version", "why"), [(2**64 - 1, "Too large resource version"), (2**64, "value out of range")])
def test_a_resource_version_is_a_uint64(api, version, why):
    assert why in api.error(list_("configmaps", "default", resourceVersion=str(version))).message


def test_a_get_may_ask_for_the_newest_version(api):
    api(create("configmaps", "default", config_map()))
    versions = (api.revision(), api.revision() + 1)
    requests = [Request("get", "configmaps", "default", "a", options={"resourceVersion": str(each)}) for each in versions]
    assert [api.outcome(each)[0] for each in requests] == [200, 504]


def test_an_error_shows_30_bytes_of_a_body():
    assert [_body_excerpt(b"{" * length) for length in (30, 31)] == ["{" * 30, "{" * 30 + " ..."]


@pytest.mark.parametrize(("status", "code"), [(199, 500), (200, None), (299, None), (300, 500), (399, 500), (400, 400)])
def test_only_a_2xx_status_of_an_aggregated_api_is_a_success(status, code):
    assert api_service_checks.failure("url", Reply(status, b"")) == (f"bad status from url: {status}" if code else "")
    if code is None:
        assert _decode_response(status, b'{"a": 1}') == {"a": 1}
        return
    with pytest.raises(ApiError) as caught:
        _decode_response(status, b'{"a": 1}')
    assert (caught.value.code, caught.value.message) == (code, '{"a": 1}')


@pytest.mark.parametrize(("length", "is_shown"), [(5120, True), (5121, False)])
def test_the_message_of_a_policy_has_at_most_5_kib(api, length, is_shown):
    policy(api, {"expression": "false", "messageExpression": "string(object.data.k)", "message": "static"})
    error = api.error(create("configmaps", "default", config_map() | {"data": {"k": "x" * length}}))
    assert error.message.rpartition(": ")[2] == ("x" * length if is_shown else "static")


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ('containers: [Object.spec.containers{name: "app", image: "app:2"}]', ""),
        ('containers: [Object.spec.containers{name: "app", args: ["a"]}]', "arrays, maps or structs: .spec.containers[0].args"),
        ('nodeSelector: {"a": "b"}', "may not mutate atomic arrays, maps or structs: .spec.nodeSelector"),
        ("containers: [Object.spec.volumes{}]", 'unexpected type name "Object.spec.volumes", expected "Object.spec.containers"'),
    ],
)
def test_an_apply_configuration_merges_all_but_atomic_values(api, spec, why):
    mutation(api, f"Object{{spec: Object.spec{{{spec}}}}}", rule=PODS)
    _, message = api.outcome(create("pods", "default", pod()))
    assert why in message and bool(why) == bool(message)
    assert why or api(get("pods", "default", "p"))["spec"]["containers"][0]["image"] == "app:2"


@pytest.mark.parametrize(("healthy", "desired", "is_allowed"), [(2, 2, True), (1, 2, False), (1, 1, True), (1, 0, False)])
def test_an_unready_pod_goes_freely_while_its_budget_is_met(healthy, desired, is_allowed):
    assert _may_evict_unready({"status": {"currentHealthy": healthy, "desiredHealthy": desired}}, pod()) == is_allowed


def test_a_budget_tracks_2000_disrupted_pods():
    def budget(count):
        status = {"observedGeneration": 1, "disruptionsAllowed": 2, "disruptedPods": dict.fromkeys(map(str, range(count)), "now")}
        return {"metadata": {"name": "b", "generation": 1}, "status": status}

    assert _decremented(budget(2000), pod(), "now")["status"]["disruptionsAllowed"] == 1
    with pytest.raises(ApiError):
        _decremented(budget(2001), pod(), "now")


def test_a_deletion_in_the_background_removes_the_finalizer_of_an_earlier_policy(api):
    api(create("pods", "default", pod(spec={"nodeName": "a"})))
    api(patch("pods", "default", "p", {"metadata": {"finalizers": ["orphan"]}}))
    deleted = api(delete("pods", "default", "p", propagationPolicy="Background"))
    assert "deletionTimestamp" in deleted["metadata"] and "finalizers" not in deleted["metadata"]


@pytest.mark.parametrize(("limit", "code"), [("2", 200), ("2001m", 403)])
def test_a_limit_may_reach_its_ratio_to_the_request(api, limit, code):
    limit_range(api, "Container", maxLimitRequestRatio={"cpu": "2"})
    container = {"name": "c", "image": "app:1", "resources": {"requests": {"cpu": "1"}, "limits": {"cpu": limit}}}
    assert api.outcome(create("pods", "default", pod(spec={"containers": [container]})))[0] == code


def test_a_resize_may_ask_for_the_whole_node():
    specs = ({"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]} for cpu in ("4", "4001m"))
    found = [_shortages(spec, {"status": {"allocatable": {"cpu": "4"}}}) for spec in specs]
    assert found == [[], ["cpu, requested: 4001, allocatable: 4000"]]


def test_a_watch_resumes_after_a_compaction_as_far_back_as_the_cache_reaches():
    api = Api(watch_history_events_max=2, compaction_ns=MINUTE)
    revisions = [int(api(create("configmaps", "default", config_map(name)))["metadata"]["resourceVersion"]) for name in "abcd"]
    api.run(10 * MINUTE)
    assert api.server.store.compact_revision == revisions[3]
    events = api.server.watch("configmaps", revision=revisions[1], on_ready=lambda: None).take()
    assert [each.obj["metadata"]["name"] for each in events] == ["c", "d"]
    with pytest.raises(ApiError, match="too old"):
        api.server.watch("configmaps", revision=revisions[0], on_ready=lambda: None)


@pytest.mark.parametrize(("addresses", "warns"), [(("", "10.0.0.1"), True), (("10.0.0.2", "10.0.0.1"), False)])
def test_a_host_port_with_and_without_an_address_is_ambiguous(addresses, warns):
    ports = [({"containerPort": 80, "hostPort": 80, "hostIP": each}, path) for each, path in zip(addresses, "ab")]
    assert list(_port_warnings(ports)) == ["b: dangerously ambiguous port definition with a"] * warns
