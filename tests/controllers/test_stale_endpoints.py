"""The Endpoints controller does not compare a Service's Pods with Endpoints that it has already replaced."""

import pytest

from tests.property.narrow.cases import draw_case
from tests.property.narrow.running import run_case

pytestmark = pytest.mark.slow


def test_a_pod_that_is_ready_again_before_the_cache_shows_the_last_write_returns_to_the_addresses():
    """On 1.34, late events deliver "not ready" and "ready" within one watch latency. The case ends with the check of the Endpoints."""
    case = draw_case(100100016)
    assert case.options["kubernetes_version"] == "1.34"
    run_case(case)
