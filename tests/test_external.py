"""A test that lacks third-party data says where to get it."""

import pytest

from tests.external import external


def test_a_skip_names_repository_commit_and_path(monkeypatch, tmp_path):
    monkeypatch.setattr("tests.external.FOLDER", tmp_path)
    with pytest.raises(pytest.skip.Exception, match="from alibaba/clusterdata at 7a6c496e4f, cluster-trace-gpu-v2023/csv"):
        external("inputs/traces/openb")


def test_data_without_a_source_is_an_error():
    with pytest.raises(LookupError, match="lacks inputs/unlisted"):
        external("inputs/unlisted")
