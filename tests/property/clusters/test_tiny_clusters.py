"""The options of ``Cluster`` are crossed with its operations, on two to four nodes. Each case runs twice; see cluster_cases.py.

The claims:

1. The run ends, and no option is refused. No internal error escapes, and a watch and ``results`` agree with the objects.
2. After all faults have ended, a steady workload recovers, and the cluster falls idle.
3. Reading, split runs, a fork and a passive option keep the digest.
4. A saved and loaded cluster has the same objects and options, and ends alike.
5. One and several control planes end alike, whichever of their hosts fail.

``tools/tiny_search.py`` runs the cases in other processes, so a crash or a hang is reported with its shrunk case, and the search goes on.
"""

from inspect import signature

import pytest

from kubesim import Cluster
from kubesim.kubelet.config import KubeletConfig
from kubesim.testing import builders
from tests.property.clusters.cluster_cases import draw_case
from tests.property.clusters.cluster_checks import check_case
from tests.property.clusters.cluster_options import arguments_of
from tests.property.tiny_searches import assert_search_passes, search

FIXED_CASES = 16  # in ``make test``
NEW_CASES = 300  # for each seed of ``make seeds``
NEVER_DRAWN = {
    "parts",  # only a server passes it
    "unknown",  # misspelt options, which raise
}


def test_tiny_clusters_recover_and_agree_with_their_twins(pytestconfig):
    assert_search_passes(pytestconfig, FIXED_CASES, NEW_CASES, "--clusters")


def given_names(case):
    """Return the options that a case's twin gets, unless they have their defaults."""
    options = case.options | case.twin_options
    names = {name for name, value in options.items() if value != signature(Cluster).parameters[name].default}
    names |= {f"kubelet.{name}" for name, value in options.get("kubelet", {}).items() if value != getattr(KubeletConfig(), name)}
    return names | ({"snapshot"} if case.twin == "saved" else set())


@pytest.mark.slow
def test_every_option_runs():
    """If this fails for an option that you have added, give it a value in cluster_options.py."""
    expected = {*signature(Cluster).parameters, *(f"kubelet.{name}" for name in signature(KubeletConfig).parameters)}
    have_run = set()
    for case in map(draw_case, range(1000)):
        if given_names(case) - have_run:
            cluster = Cluster(**arguments_of(case.options | case.twin_options))
            cluster.apply(builders.pod())
            cluster.run_until("Pod alone Ready")
            have_run |= given_names(case) - {warning.source for warning in cluster.warnings if "has no effect" in warning}
    assert expected - have_run == NEVER_DRAWN


@pytest.mark.slow
def test_faults_hit_every_control_plane():
    steps = "".join(str(draw_case(seed)) for seed in range(200))
    assert all(f"'host': 'master-{number}'" in steps for number in (1, 2, 3))


PLANTED_FAULT = """
import sys
from kubesim.cluster import copies
from tools import tiny_search

copies.SAVED_OPTIONS = tuple(name for name in copies.SAVED_OPTIONS if name != "shuffle_ties")
sys.exit(tiny_search.main(["--clusters", "--shrink", sys.argv[1]]))
"""


@pytest.mark.slow
def test_the_search_finds_an_option_that_save_loses_and_shrinks_its_case():
    seed = next(seed for seed in range(1000) if given_names(draw_case(seed)) >= {"snapshot", "shuffle_ties", "kubelet"})
    check_case(draw_case(seed))
    done = search("-c", PLANTED_FAULT, str(seed))
    assert done.returncode == 1
    assert "loading has changed the option shuffle_ties" in done.stdout
    assert "kubelet=" not in done.stdout
    assert done.stdout.count("Step(") == 1
