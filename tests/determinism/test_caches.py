"""No result depends on the caches that the simulations of a process share, and one call empties them."""

import gc
import json
import subprocess
import sys

import pytest

import kubesim
from kubesim import Cluster, clear_caches
from kubesim.testing import builders
from tests.api.test_content_cache import DEFINITION
from tests.determinism.pinned import PINS, SCENARIOS

JOBS = [{"arrival": number, "duration": 30, "cpu": 3 + number % 3, "priority": number % 2} for number in range(20)]


def extended_cluster(word, every_instant=lambda: None):
    """Run a cluster in which ``word`` is part of a definition, its rule, names, labels, an image and a toleration."""
    with Cluster(nodes=3, seed=1) as cluster:
        cluster.every("300ms", lambda _: every_instant())
        cluster.apply(DEFINITION.replace("size", word).replace("self < 7001", f"string(self) != '{word}'"))
        for number in range(2):
            web = builders.deployment(word, 3, image=f"{word}:{number}")
            web["spec"]["template"]["spec"]["tolerations"] = [{"key": word, "operator": "Exists"}]
            custom = {"apiVersion": "example.com/v1", "kind": "Cache", "metadata": {"name": word}, word: number}
            cluster.apply(web, builders.service(word), custom)
            cluster.run_for("4s")
        assert cluster.list("Pod", selector=f"app={word}")
        return cluster.digest


@pytest.mark.parametrize("name", ["rollout", "claims", "failures-ha"])
def test_cold_and_warm_caches_give_the_pinned_digest(name):
    clear_caches()
    cold = SCENARIOS[name]().digest
    warm = SCENARIOS[name]().digest
    assert cold == warm == json.loads(PINS.read_text())[name]


def test_cold_and_warm_caches_give_the_same_replay():
    clear_caches()
    cold = kubesim.replay(JOBS, 2)
    warm = kubesim.replay(JOBS, 2)
    assert list(cold.pods) == list(warm.pods)


@pytest.mark.slow
def test_an_open_cluster_goes_on_unchanged():
    assert extended_cluster("open", clear_caches) == extended_cluster("open")


def texts_with(word):
    """Return the strings and bytes of this process that contain ``word``, besides itself."""
    gc.collect()
    gc.collect()  # for what the finalizers of custom definitions have released
    holders, texts = gc.get_objects(), set()
    while holders:
        referents = gc.get_referents(*holders)
        texts.update(each for each in referents if type(each) is str and word in each)
        texts.update(each for each in referents if type(each) is bytes and word.encode() in each)
        holders = [each for each in referents if type(each) in (dict, tuple) and not gc.is_tracked(each)]
    return texts - {word}


def check_that_nothing_stays():
    word = "marker".replace("r", "x")  # computed, so that no code holds it
    extended_cluster(word)
    jobs = (job | {"name": f"{word}-{number}"} for number, job in enumerate(JOBS))
    kubesim.replay(list(jobs), [builders.node(f"{word}-node")])
    assert len(texts_with(word)) > 10
    clear_caches()
    assert not texts_with(word), texts_with(word)


@pytest.mark.slow
def test_nothing_of_a_users_content_stays(pytestconfig):
    """It needs a new process, since conftest.py hides most of this heap from the collector."""
    code = "from tests.determinism.test_caches import check_that_nothing_stays; check_that_nothing_stays()"
    done = subprocess.run([sys.executable, "-c", code], cwd=pytestconfig.rootpath, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
