"""A plugin gets the arguments of its ``pluginConfig`` whether the configuration enables it, or a command does."""

import json

import pytest

from kubesim import SchedulingEngine
from kubesim.cli.main import main
from kubesim.scheduler import Profile

PLUGIN_FILE = """
from kubesim.scheduler import ScalarPlugin

class Bonus(ScalarPlugin):
    def score_node(self, pod, node):
        with open(__file__ + ".log", "a") as log:
            print(self.arguments.get("points"), file=log)
        return 0
"""
COMPARE = "compare jobs.csv --nodes=2 --seeds=1 --workers=1"
COMMANDS = [
    "run --pods=1 --nodes=2",
    "replay jobs.csv --nodes=2",
    COMPARE,
    "bench scheduling SchedulingBasic/500Nodes --scale=0.01",
]


def write_config(path, points, is_enabled):
    profile = {"pluginConfig": [{"name": "Bonus", "args": {"points": points}}]}
    if is_enabled:
        profile["plugins"] = {"multiPoint": {"enabled": [{"name": "Bonus"}]}}
    config = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration", "profiles": [profile]}
    path.write_text(json.dumps(config))


@pytest.fixture
def points_seen(tmp_path, monkeypatch):
    """A function that runs a command with the plugin, and returns the values of its argument."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "bonus.py").write_text(PLUGIN_FILE)
    (tmp_path / "jobs.csv").write_text("arrival,duration,cpu\n0,10,1\n")

    def run(command):
        assert main([*command.split(), "--plugin=bonus.py:Bonus", "--json"]) == 0
        return set((tmp_path / "bonus.py.log").read_text().split())

    return run


@pytest.mark.slow
@pytest.mark.parametrize("is_enabled", [False, True])
@pytest.mark.parametrize("command", COMMANDS)
def test_each_command_passes_the_arguments(command, is_enabled, tmp_path, points_seen):
    write_config(tmp_path / "config.json", 5, is_enabled)
    assert points_seen(f"{command} --scheduler-config=config.json") == {"5"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("enables_first", "second_points", "plugin_variants", "expected"),
    [(False, 1, ["Bonus"], {"1"}), (False, 2, ["Bonus", "Bonus 2"], {"1", "2"}), (True, 2, [], {"1"})],
)
def test_a_plugin_that_no_configuration_enables_is_a_variant(
    enables_first, second_points, plugin_variants, expected, tmp_path, points_seen, capsys
):
    write_config(tmp_path / "first.json", 1, enables_first)
    write_config(tmp_path / "second.json", second_points, is_enabled=False)
    assert points_seen(f"{COMPARE} --scheduler-config=first.json --scheduler-config=second.json") == expected
    assert json.loads(capsys.readouterr().out)["variants"] == ["first", "second", *plugin_variants]


def test_the_arguments_of_a_disabled_plugin_do_not_make_profiles_differ():
    plugins = {"multiPoint": {"disabled": [{"name": "InterPodAffinity"}]}}
    arguments = [{"name": "InterPodAffinity", "args": {"hardPodAffinityWeight": 3}}]
    [profile] = SchedulingEngine({"profiles": [{"plugins": plugins, "pluginConfig": arguments}]}).config.profiles
    assert profile == Profile(profile.scheduler_name, profile.plugins, profile.points)
