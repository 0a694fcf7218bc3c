"""A served cluster keeps the options of a saved one, and the nodes of a stored one, unless the server is given others."""

import json

import pytest

from kubesim import Cluster
from kubesim.cli.serve import parse_flags
from kubesim.server.embedded import Embedded
from kubesim.testing import builders

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::kubesim.InputWarning")]
OPTIONS = {"seed": 7, "images": ["web:1"], "tie_break": "first", "watch_latency": "5ms", "proxy_mode": "ipvs", "shuffle_ties": True}


def saved(tmp_path, **options):
    cluster = Cluster(nodes=2, **options)
    cluster.apply(builders.deployment("web", 1, image="web:typo"))
    cluster.run_for("1m").save(tmp_path / "task.json")
    return str(tmp_path / "task.json")


def test_a_served_copy_has_the_configuration_of_a_copy_in_process(tmp_path):
    path = saved(tmp_path, **OPTIONS)
    expected = Cluster.from_snapshot(path).config
    with Embedded(dumps=path) as served:
        config = served._process.cluster.config
        assert served.cluster.advance("10m").list("Pod")[0]["status"]["phase"] == "Pending"
    for name in ("seed", "images", "scheduler", "watch_latency_ns", "proxy_mode", "shuffle_ties"):
        assert getattr(config, name) == getattr(expected, name)


def test_a_given_option_wins_even_if_it_is_the_default(tmp_path):
    path = saved(tmp_path, seed=7, controllers="*,-deployment-controller")
    for given, seed, count in (({}, 7, 0), ({"seed": 0, "controllers": "*"}, 0, 1)):
        with Embedded(dumps=path, **given) as served:
            served.cluster.scale("Deployment", "web", 2)
            assert len(served.cluster.advance("1m").list("ReplicaSet")) == count
            assert served._process.cluster.config.seed == seed


def test_a_lost_option_gets_a_warning(tmp_path, capfd):
    with Embedded(dumps=saved(tmp_path, debug=True, scheduler_config={"percentageOfNodesToScore": 7})):
        warnings = capfd.readouterr().err
    assert "its own scheduler_config" in warnings
    assert "no debug mode" in warnings


def test_a_new_service_gets_an_address_in_the_range_of_the_dump(tmp_path):
    addresses = {"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "kubernetes"}}
    addresses["spec"] = {"cidrs": ["10.43.0.0/16"]}
    (tmp_path / "dump.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [builders.node("a"), addresses]}))
    with Embedded(dumps=str(tmp_path / "dump.json")) as served:
        served.cluster.apply(builders.service("new"))
        assert served.cluster.get("Service", "new")["spec"]["clusterIP"].startswith("10.43.")


def test_the_command_knows_which_flags_were_given():
    assert parse_flags([]).omitted == {"nodes", "seed", "controllers"}
    assert parse_flags(["--seed", "0", "--nodes-file", "nodes.yaml"]).omitted == {"controllers"}
    assert "images" not in parse_flags([]).cluster


@pytest.mark.parametrize("count", [0, 1])
def test_a_restart_adds_nodes_only_if_asked(tmp_path, count, capfd):
    for nodes, expected in ((count, count), (None, count), (3, 3)):
        with Embedded(nodes, data_dir=str(tmp_path)) as served:
            assert len(served.cluster.advance("1m").list("Node")) == expected
    assert "--nodes" not in capfd.readouterr().err


@pytest.mark.parametrize(("name", "message"), [("cluster", "pass dumps=path"), ("time_scal", "time_scale")])
def test_an_unknown_argument_is_named_with_the_right_one(name, message):
    with pytest.raises(TypeError, match=message):
        Embedded(**{name: 1})
