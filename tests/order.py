"""The order in which tests start.

xdist's worksteal gives each worker an equal, contiguous share of the list. A worker that has finished takes tests from the end of
another's share. So the front of a share runs first and stays with its worker.
"""

import pytest

# These have tests that compile Go or compute for ten seconds and more. One of them at the end would leave the other cores idle.
LONG_FOLDERS = ("tests/go/", "tests/compat/", "tests/docs/", "examples/")


def in_starting_order(items: list[pytest.Item], workers: int) -> list[pytest.Item]:
    """Put the tests that wait in real time at the front of the first share, and the long ones at the front of the second.

    With one worker more than cores, the others keep every core busy while the first one waits.
    """
    waiting, long, others = [], [], []
    for item in items:
        if item.get_closest_marker("waits"):
            waiting.append(item)
        elif item.nodeid.startswith(LONG_FOLDERS):
            long.append(item)
        else:
            others.append(item)
    long.sort(key=lambda item: not item.nodeid.startswith("tests/go/"))
    share = len(items) // workers
    rest_of_first_share = max(0, share - len(waiting))
    return [*waiting, *others[:rest_of_first_share], *long, *others[rest_of_first_share:]]
