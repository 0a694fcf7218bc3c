"""The compiled reading of Pods against the interner and ``PodFacts.__init__``."""

import json
from random import Random

import pytest

from kubesim._core.scheduler.reading import PodCopier
from kubesim.api.plain import Interner, NotJson
from kubesim.scheduler.state.pod_facts import PodFacts, PodFactsCache
from tests.scheduler.builders import pod
from tests.scheduler.random_clusters import random_template, some

FIELDS = (
    "requests", "host_ports", "priority", "preemption_policy", "scheduler_name", "node_rules", "gates", "group", "claims", "has_claims",
    "volume_count", "features", "has_pod_terms", "cached_terms",
)  # fmt: skip
SIDECAR = {"name": "side", "restartPolicy": "Always", "ports": [{"hostPort": 9}], "resources": {"requests": {"cpu": "1"}}}


def test_the_compiled_parser_gives_the_fields_of_the_plain_one():
    rng, cache = Random(0), PodFactsCache()
    for _ in range(300):
        volume = {"name": "v", **rng.choice([{"emptyDir": {}}, {"persistentVolumeClaim": {"claimName": "c"}}, {"ephemeral": {}}])}
        spec = random_template(rng, is_regular=False)["spec"]
        spec |= some(
            rng, 0.2, initContainers=[SIDECAR], overhead={"cpu": "5m"}, volumes=[volume], schedulerName="s", preemptionPolicy="Never"
        )
        spec |= some(rng, 0.05, schedulingGates=[{"name": "g"}], schedulingGroup={"podGroupName": "g"}, resourceClaims=[{"name": "c"}])
        for each in (spec, {**spec, "priority": 7}):  # the second shares the requests of the first
            found, expected = cache.facts(each), PodFacts(each)
            assert [getattr(found, name) for name in FIELDS] == [getattr(expected, name) for name in FIELDS]


def test_a_copy_equals_the_interned_pod_and_shares_its_parts():
    rng, intern = Random(0), Interner()
    copier, templates = PodCopier(intern), [random_template(rng, is_regular=True) for _ in range(6)]
    for number in range(300):
        original = json.loads(json.dumps(rng.choice(templates)))
        original["metadata"] |= {"name": rng.choice([f"p{number}", "\ud800"]), **some(rng, 0.1, é=1)}
        original["spec"] |= some(rng, 0.5, hostNetwork=rng.choice([True, 1, 1.0]), tolerations=rng.choice([(), []]))
        copied, expected = copier(original), intern(original)
        assert repr(copied) == repr(expected) and copied["spec"] is expected["spec"]
        original["metadata"]["labels"]["app"] = original["spec"]["containers"][0]["name"] = "changed"
        assert "changed" not in repr(copied)


def test_an_error_names_the_whole_path():
    with pytest.raises(NotJson) as error:
        PodCopier(Interner())(pod("p", labels={"app": object()}))
    assert error.value.path == ".metadata.labels.app"
