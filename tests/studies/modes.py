"""Compare the results of the two modes of a replay."""


def assert_equal_results(direct, cluster):
    assert (direct.mode, cluster.mode) == ("direct", "cluster")
    for name in ("pods", "jobs", "nodes", "series"):
        assert list(getattr(direct, name)) == list(getattr(cluster, name)), name
    assert direct.metrics == cluster.metrics
    assert direct.warnings == cluster.warnings
