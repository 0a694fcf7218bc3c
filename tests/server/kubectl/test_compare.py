"""What varies from run to run is folded for what it is, whatever was drawn and whatever the time."""

import pytest

from tests.server.kubectl.compare import canonical


@pytest.mark.parametrize(
    ("text", "folded"),
    [
        ("pod/cj-29453013-vz2kd", "pod/cj-<minute>-<name>"),
        ("pod/cj-29962245-vz2kd", "pod/cj-<minute>-<name>"),  # of characters that hashes are made of
        ("job.batch/cj-29962245", "job.batch/cj-<minute>"),
        ("pod/cd-6c9d8f7b5d-vz2kd", "pod/cd-<hash>-<name>"),
        ("replicaset.apps/web-6c9d8f7b5d", "replicaset.apps/web-<hash>"),
        ("pod/app-6c9d8f-vz2kd", "pod/app-<hash>-<name>"),  # a restart hashes the time, and a small hash has fewer characters
    ],
)
def test_names_that_are_drawn(text: str, folded: str) -> None:
    assert canonical(text) == folded
