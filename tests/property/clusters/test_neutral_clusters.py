"""One seed gives a whole cluster the same Pods.

- A change without effect, such as a read or an unrelated object, changes no Pod's name, uid, node or times.
- Variants that differ in their nodes, scheduler or control plane, or that are saved and loaded, do the same work.
"""

from datetime import datetime
from random import Random

import pytest

from kubesim import Cluster
from kubesim.apiserver.identities import Identities
from kubesim.kubelet.worker import exits
from kubesim.testing import builders
from tests.property.clusters.neutral_changes import CHANGES, PassAll
from tests.property.clusters.neutral_scenes import NAMESPACE, draw_job, draw_scene, run_scene
from tests.property.seeded import Counterexample, for_seeds

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

CHANGES_PER_SCENE = 6


def differences(seed, names, expected):
    scene = draw_scene(seed)
    for name in names:
        _, edit = CHANGES[name]
        edit(scene, Random(f"{name}/{seed}"))
    kept = "digest" if all(CHANGES[name][0] == "digest" for name in names) else "pods"
    return sorted(set(run_scene(scene)[kept]) ^ set(expected[kept]))


def check_changes(seed, names):
    """Make all changes at once. If the outcome differs, name one that suffices."""
    expected = run_scene(draw_scene(seed))
    if found := differences(seed, names, expected):
        culprits = [name for name in names if differences(seed, [name], expected)]
        raise Counterexample("a neutral change has an effect", changes=culprits or names, differences=found, scene=draw_scene(seed))


@pytest.mark.sampled(1 / 12)
@pytest.mark.parametrize("kept", ["digest", "pods"])
@for_seeds(24)
def test_neutral_changes_change_no_pod(kept, seed):
    names = [name for name in CHANGES if CHANGES[name][0] == kept]
    check_changes(seed, Random(seed).sample(names, CHANGES_PER_SCENE))


@pytest.mark.slow
def test_an_idle_filter_changes_no_choice_of_the_cluster_autoscaler():
    pools = [{"name": name, "allocatable": {"cpu": 4, "memory": "16Gi"}, "price": 1} for name in "abcd"]

    def digest(seed, **options):
        cluster = Cluster(nodes=2, seed=seed, autoscaler="cluster-autoscaler", pools={"pools": pools}, **options)
        cluster.apply(builders.deployment("web", 9, cpu=3), builders.deployment("api", 9, cpu=1), builders.deployment("huge", 3, cpu=99))
        return cluster.run_for("10m").digest

    assert [digest(seed, scheduler_plugins=[PassAll]) for seed in range(4)] == [digest(seed) for seed in range(4)]


def best_fit(pod, nodes):
    return -nodes.free("cpu")


QUOTA = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "few", "namespace": NAMESPACE}, "spec": {"hard": {"pods": "3"}}}
VARIANTS = [{"nodes": 1}, {"nodes": 5}, {"score": best_fit}, {"watch_latency": "15ms"}, {"tie_break": "first"}, {"control_planes": 3}]


def work_of(cluster):
    """Return the name, uid, restarts, exit code and last run time of each Pod. A status has whole seconds."""
    rows = {}
    for pod in cluster.run_for("3h").list("Pod", NAMESPACE):
        [status] = pod["status"]["containerStatuses"]
        ended = status["state"]["terminated"]
        seconds = (datetime.fromisoformat(ended["finishedAt"]) - datetime.fromisoformat(ended["startedAt"])).total_seconds()
        rows[pod["metadata"]["name"]] = (pod["metadata"]["uid"], status["restartCount"], ended["exitCode"], seconds)
    return rows


def check_variant(seed, path):
    rng = Random(seed)
    jobs = [draw_job(f"work{number}", rng) for number in range(2)]
    for job in jobs:
        job["spec"]["backoffLimit"] = 100
    options = rng.choice(VARIANTS)
    baseline, variant = Cluster(nodes=3, seed=seed), Cluster(**{"nodes": 3, "seed": seed, **options})
    baseline.apply(builders.namespace(NAMESPACE), *jobs)
    has_quota = rng.random() < 0.3  # it refuses many Pods
    variant.apply(builders.namespace(NAMESPACE), *[QUOTA] * has_quota, draw_job("other", rng))
    variant.run_for(rng.choice([1, 60, 86_400])).apply(*reversed(jobs))
    if rng.random() < 0.5:
        variant.run_for(rng.randint(1, 60)).save(path)
        variant = Cluster.load(path, **{name: value for name, value in options.items() if name == "score"})
    expected = work_of(baseline)
    found = {name: row for name, row in work_of(variant).items() if name.startswith("work")}
    is_equal = found.keys() == expected.keys() and all(
        row[:3] == expected[name][:3] and abs(row[3] - expected[name][3]) <= 1 for name, row in found.items()
    )
    if not is_equal:
        raise Counterexample("a variant does other work", options=options, has_quota=has_quota, jobs=jobs, expected=expected, found=found)


@pytest.mark.sampled(1 / 15)
@for_seeds(30)
def test_variants_do_the_same_work(tmp_path_factory, seed):
    check_variant(seed, tmp_path_factory.getbasetemp() / "variant.json")


def shared_identity(self, namespace, name, prefix, metadata):
    return name or prefix + self.name_stream.suffix(), self._storage.uid_stream.uuid()


def draw_from_node(worker, container, keeps_running, lasted_ns=0):
    behaviour = worker.behaviour.of(container.parsed.name)
    return worker.node.model.run(worker.node.stream, behaviour, container.parsed, container.restarts, keeps_running) or exits.NO_EXIT


@pytest.mark.slow
def test_uids_from_a_shared_stream_are_found(monkeypatch):
    monkeypatch.setattr(Identities, "_next_pod", shared_identity)
    with pytest.raises(Counterexample, match=r"changes: \['config_map'\]"):
        check_changes(0, ["timer", "config_map"])


PLANTED_BUGS = {
    "a node draws the run time": ("kubesim.kubelet.worker.running.draw_exit", draw_from_node),
    "a refused Pod counts": ("kubesim.apiserver.identities.Identities.refuse", lambda self, request, obj, is_denied=False: None),
    "loading ends a container": ("kubesim.kubelet.adoption.restored_exit", lambda entry, container, behaviour: ((0, 0), behaviour)),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", PLANTED_BUGS)
def test_other_work_is_found(bug, monkeypatch, tmp_path):
    monkeypatch.setattr(*PLANTED_BUGS[bug])
    with pytest.raises(Counterexample):
        [check_variant(seed, tmp_path / "saved.json") for seed in range(20)]
