"""Every command gives a result on the snapshot of an ordinary cluster with its webhooks."""

import json
import re

import pytest

from kubesim.cli.main import main
from tests.external import external
from tests.server.test_process import Served
from tests.whatif.dumps import manifest, spec, write

GATEKEEPER = "gatekeeper-validating-webhook-configuration"
pytestmark = pytest.mark.slow


def dump_flags():
    dump = external("inputs/dumps/add-ons.json.gz")
    return ["--from", str(dump), "--from", str(dump.with_name("add-ons-webhooks.json.gz"))]


@pytest.mark.parametrize(
    ("words", "status", "start", "evicts"),
    [
        (["preflight"], 0, "Upgrading 6 nodes and rolling out 17 workloads: no problem", True),
        (["drain", "--each", "node"], 1, "6 of 6 drains finish; 6 harmful: the longest interruption is 1[0-3] s", True),
        (["drain", "n0", "n1", "--rolling", "1", "--trust", GATEKEEPER], 1, "Replacing 2 nodes is harmful", False),
        (["outage", "--each", "zone"], 1, "3 single points of failure in 3 outages", False),
        (["capacity", "new.json"], 0, "There is room for ", False),
        (["plan", "--pools", "pools.json", "--simulations", "0"], 0, "Remove ", True),
    ],
)
def test_the_only_condition_is_the_rule_on_evictions(tmp_path, monkeypatch, capsys, words, status, start, evicts):
    monkeypatch.chdir(tmp_path)
    write(tmp_path / "new.json", manifest("new", 2, spec()))
    write(tmp_path / "pools.json", {"pools": [{"name": "main", "price": 1}]})
    assert main([*words, *dump_flags(), "--json"]) == status
    answer = json.loads(capsys.readouterr().out)
    assert re.match(start, answer["summary"]) and answer["kubernetes_version"] == "1.34"
    assert list(answer["unchecked"]) == ([f"webhook {GATEKEEPER}"] if evicts else [])


def test_compare_runs_it_on_other_nodes(capsys):
    assert main(["compare", *dump_flags(), "--nodes", "5", "--seeds", "2", "--workers", "1"]) == 0
    assert capsys.readouterr().out.startswith("Against default, 5 nodes is")


def test_serve_admits_an_update_of_its_pods(tmp_path):
    served = Served(tmp_path, *dump_flags(), "--time", "stepped")
    try:
        pods = served.ask("GET", "/api/v1/namespaces/shop/pods")[1]["items"]
        pods[0]["metadata"]["labels"]["seen"] = "yes"
        status, _ = served.ask("PUT", f"/api/v1/namespaces/shop/pods/{pods[0]['metadata']['name']}", pods[0])
    finally:
        served.stop()
    assert (len(pods), status) == (18, 200)
