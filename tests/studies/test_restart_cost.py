"""A restart costs a job the same, whatever causes it."""

import json

import pytest
from pytest import approx

import kubesim
from kubesim import PluginError
from kubesim.cli.main import main

NODE = [{"name": "n0", "cpu": 2, "memory": "8Gi"}]
TRAIN = {"name": "train", "arrival": 0, "duration": 100, "cpu": 1, "instances": 2, "gang": True, "reload": 7}
URGENT = {"name": "urgent", "arrival": 40, "duration": 10, "cpu": 2, "reload": 0}
CAUSES = {
    "suspension": ([TRAIN, URGENT], {"queue": "srtf"}),
    "preemption": ([TRAIN, {**URGENT, "priority": 10}], {"queue": "fifo"}),
    "drain": ([TRAIN], {"queue": "fifo", "faults": [{"fault": "drain-node", "node": "n0", "at": "40s", "duration": "10s"}]}),
    "reboot": ([TRAIN], {"queue": "fifo", "faults": [{"fault": "fail-node", "node": "n0", "at": "40s", "duration": "10s"}]}),
}


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["direct", "cluster"])
@pytest.mark.parametrize("cost", ["7s", "reload", lambda job, pods: 5 + pods], ids=["duration", "column", "function"])
@pytest.mark.parametrize("cause", CAUSES)
def test_a_job_pays_once_for_a_restart(cause, cost, mode):
    jobs, options = CAUSES[cause]
    results = kubesim.replay(jobs, NODE, checkpoint="10s", restart_cost=cost, mode=mode, **options)
    assert (results.jobs[0]["ended"], results.jobs[0]["overhead_pod_seconds"]) == approx((117, 14), abs=0.1)
    assert any("reload" in warning for warning in results.warnings) == (cost != "reload")


def test_a_failure_during_a_restart_adds_no_second_cost():
    drains = [{"fault": "drain-node", "node": "n0", "at": f"{at}s", "duration": "1s"} for at in (40, 43)]
    job = kubesim.replay([TRAIN], NODE, queue="fifo", faults=drains, checkpoint="10s", restart_cost="7s").jobs[0]
    assert (job["ended"], job["overhead_pod_seconds"], job["lost_pod_seconds"]) == (44 + 7 + 60, 14, 4)


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"restart_cost": 7 * 10**9}, ValueError, "needs its unit"),
        ({"restart_cost": "relaod"}, ValueError, "no other column 'relaod'; it has .*'reload'"),
        ({"restart_cost": lambda job, pods: -1}, PluginError, "returned -1 for job train"),
        ({"restart_cost": lambda job, pods: 1 / 0}, PluginError, "fails for job train"),
    ],
)
def test_a_bad_cost_is_refused_by_name(options, error, message):
    with pytest.raises(error, match=message):
        kubesim.replay([TRAIN, URGENT], NODE, **{"queue": "srtf", **options})


def test_the_command_takes_a_column(tmp_path, capsys):
    path = tmp_path / "jobs.csv"
    path.write_text("arrival,duration,cpu,reload\n0,100,8,7\n40,10,8,0\n")
    assert main(["replay", str(path), "--nodes=1", "--queue=srtf", "--restart-cost=reload", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["metrics"]["makespan_seconds"] == 117
    path.write_text("arrival,duration,cpu,reload\n0,100,8,7\n40,10,8,\n")
    assert main(["replay", str(path), "--nodes=1", "--restart-cost=reload"]) == 2
    assert "jobs.csv:3: reload is nan" in capsys.readouterr().err
