"""A branch is an exact copy in a child process; only its result comes back."""

import copy
import os
import pickle
import random
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from kubesim import ApiError, Cluster, ForkError, SteppedReplay
from kubesim.testing import builders

pytestmark = pytest.mark.slow


def shop(**options):
    cluster = Cluster(nodes=4, **options)
    cluster.apply(builders.deployment("web", 2, cpu="500m"))
    return cluster.run_until_converged()


def scale_out(cluster):
    cluster.scale("Deployment", "web", 12)
    return cluster.run_for("1m").digest


@pytest.mark.parametrize("control_planes", [1, 3])
def test_a_branch_goes_on_as_its_parent_would_with_its_faults_and_callbacks(control_planes):
    cluster = shop(control_planes=control_planes)
    cluster.inject("fail-node", node="node-1", duration="40s")
    cluster.every("20s", lambda own: own.add_nodes(1))
    before = cluster.run_for("10s").digest
    branched = cluster.branch(scale_out)
    assert cluster.digest == before
    assert branched == scale_out(cluster)


def test_seeds_differ_and_repeat_however_many_run_at_a_time():
    cluster = shop()
    digests = [cluster.branch(scale_out, seed=seed) for seed in (0, 1, 2)]
    assert len({*digests, cluster.branch(scale_out)}) == 4
    assert cluster.branches(scale_out, 3, workers=1) == cluster.branches([scale_out] * 3, [0, 1, 2], workers=3) == digests
    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(partial(cluster.branch, scale_out), range(3))) == digests


def test_nested_branches_with_the_parents_seed_draw_no_uid_twice():
    def grow(replicas, cluster):
        cluster.scale("Deployment", "web", replicas)
        cluster.run_for("1m")
        if replicas < 30:
            return cluster.branch(partial(grow, replicas + 10), seed=0)
        return [each["metadata"]["uid"] for kind in ("Pod", "Node", "Namespace") for each in cluster.list(kind)]

    uids = shop().branch(partial(grow, 10), seed=0)
    assert len(set(uids)) == len(uids) > 30


def test_a_seeded_branch_can_be_forked():
    assert shop().branch(lambda own: scale_out(own) == own.fork().digest, seed=5)


def test_the_random_module_goes_on_or_follows_the_seed():
    cluster = Cluster(nodes=0)
    plain, one, again, two = cluster.branches(lambda own: random.random(), [None, 1, 1, 2])
    assert plain == random.random() != one == again != two


def test_the_first_exception_in_order_comes_back_with_its_traceback():
    def slow(cluster):
        cluster.run_for("24h").get("Pod", "missing")

    with pytest.raises(ApiError) as caught:
        shop().branches([scale_out, slow, lambda own: 1 / 0], workers=3)
    assert "in slow" in caught.value.__notes__[0]


@pytest.mark.parametrize(("function", "message"), [(lambda own: own, "cannot be pickled"), (lambda own: os._exit(3), "died.* 3")])
def test_a_branch_without_a_result_says_why(function, message):
    with pytest.raises(ForkError, match=message):
        Cluster(nodes=0).branch(function)


def test_a_served_cluster_is_refused():
    with pytest.raises(ForkError, match="a server or an operator"):
        Cluster(parts=Cluster(nodes=1).parts).branch(repr)


@pytest.mark.parametrize("arguments", [(repr,), (repr, [-1]), (repr, ["a"]), ([repr], 2), ([3],)])
def test_wrong_functions_and_seeds_are_refused(arguments):
    with pytest.raises(ValueError, match="expected"):
        Cluster(nodes=0).branches(*arguments)


def test_buffered_output_appears_once_and_in_order():
    program = "import kubesim; print('a'); kubesim.Cluster(nodes=0).branch(lambda copy: print('b')); print('c')"
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, check=True, env=environment).stdout == b"a\nb\nc\n"


def test_deepcopy_forks_and_pickle_names_the_ways():
    cluster = shop()
    other = copy.deepcopy({"environment": cluster})["environment"]
    assert scale_out(other) != cluster.digest
    assert scale_out(cluster) == other.digest
    with pytest.raises(TypeError, match=r"branch\(\).*fork\(\).*save\(\)"):
        pickle.dumps(cluster)


@pytest.mark.parametrize("mode", ["direct", "cluster"])
def test_a_stepped_replay_branches_at_a_decision(mode):
    def finish(row, stepped):
        stepped.step(row)
        while stepped.decision is not None:
            stepped.step(0)
        return list(stepped.results().pods["node"])

    stepped = SteppedReplay([{"arrival": second, "duration": 60, "cpu": 1} for second in range(2)], nodes=3, mode=mode)
    stepped.reset()
    outcomes = stepped.branches([partial(finish, row) for row in range(3)])
    assert len({first for first, _ in outcomes}) == 3
    assert finish(2, stepped) == outcomes[2]
    with pytest.raises(TypeError, match="branch"):
        copy.deepcopy(stepped)


def generator(argument):
    yield "1m"


async def coroutine(argument):
    pass


@pytest.mark.parametrize("function", [generator, coroutine, lambda each: generator(each), lambda each: coroutine(each)])  # noqa: PLW0108
@pytest.mark.parametrize(
    "call",
    [
        lambda cluster, function: cluster.at("1s", function),
        lambda cluster, function: cluster.every("1s", function),
        lambda cluster, function: cluster.watch("Node", function),
        lambda cluster, function: cluster.run_until(function),
        lambda cluster, function: cluster.branch(function),
    ],
)
def test_a_generator_or_coroutine_is_refused_as_a_callback(call, function):
    cluster = Cluster(nodes=0)
    with pytest.raises(ValueError, match="expected a plain function"):
        call(cluster, function)
        cluster.add_nodes(1)
        cluster.run_for("2s")


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGUSR1])
def test_a_branch_that_dies_names_its_seed_and_signal(number):
    with pytest.raises(ForkError, match=f"the branch with seed 7 died of {number.name}"):
        Cluster(nodes=0).branches([bool, lambda own: os.kill(os.getpid(), number), bool], seeds=[5, 7, 9])
