"""The library does not disturb the process that imports it."""

import copy
import pickle
import subprocess
import sys

import pytest

from kubesim import ApiError, Cluster, ManifestError, NotConverged
from kubesim.testing import builders

LOOP = """
import weakref
from kubesim import Cluster
from kubesim.testing import builders
servers = []
for seed in range(50):
    cluster = Cluster(nodes=3, seed=seed)
    cluster.apply(builders.deployment("web", 10))
    servers.append(weakref.ref(cluster.run_until_converged().apiserver))
print(sum(server() is not None for server in servers))
"""


@pytest.mark.slow
def test_clusters_created_in_a_loop_are_freed():
    assert int(subprocess.check_output([sys.executable, "-c", LOOP])) < 30


@pytest.mark.parametrize("duplicate", [copy.copy, lambda error: pickle.loads(pickle.dumps(error))], ids=["copy", "pickle"])
@pytest.mark.parametrize(
    ("kind", "provoke"),
    [
        (ApiError, lambda cluster: cluster.get("Pod", "missing")),
        (NotConverged, lambda cluster: cluster.run_until("Pod missing exists", timeout="1s")),
        (ManifestError, lambda cluster: cluster.apply(builders.pod("No_Name"))),
        (ValueError, lambda cluster: cluster.inject("no-such-fault")),
    ],
)
def test_errors_survive_serialization_with_their_attributes(kind, provoke, duplicate):
    cluster = Cluster(nodes=0)
    cluster.apply(builders.pod())
    with pytest.raises(kind) as raised:
        provoke(cluster)
    error = duplicate(raised.value)
    assert (type(error), str(error), vars(error)) == (raised.type, str(raised.value), vars(raised.value))
