"""The order in which tests start.

xdist's worksteal gives each worker an equal, contiguous share of the list. A worker that has finished takes tests from the end of
another's share. So the front of a share runs first and stays with its worker.
"""

import pytest

# These spend about half of their time waiting for a server.
SERVER_FOLDER = "tests/server/"
# But these run their programs in virtual time.
VIRTUAL_TIME_FOLDERS = ("tests/server/kopf/", "tests/server/programs/")
# These have tests that compile Go or compute for ten seconds and more. One of them at the end would leave the other cores idle.
LONG_FOLDERS = ("tests/go/", "tests/compat/", "tests/docs/", "examples/")
# These fork thousands of times. A fork costs more the more memory the worker has used, so they are cheapest at the start.
FORKING_FOLDERS = ("tests/whatif/", "tests/snapshot/", "tests/testing/", "tests/forking/")


def in_starting_order(items: list[pytest.Item], workers: int) -> list[pytest.Item]:
    """Put the tests that wait in real time at the front of the first share, the long ones of the second, and those that fork of the third.

    With one worker more than cores, the others keep every core busy while the first one waits.
    """
    waiting, long, forking, others = [], [], [], []
    for item in items:
        has_real_server = item.nodeid.startswith(SERVER_FOLDER) and not item.nodeid.startswith(VIRTUAL_TIME_FOLDERS)
        if item.get_closest_marker("waits") or has_real_server:
            waiting.append(item)
        elif item.nodeid.startswith(LONG_FOLDERS):
            long.append(item)
        elif item.nodeid.startswith(FORKING_FOLDERS):
            forking.append(item)
        else:
            others.append(item)
    waiting.sort(key=lambda item: not item.get_closest_marker("waits"))
    long.sort(key=lambda item: not item.nodeid.startswith("tests/go/"))
    forking.sort(key=lambda item: item.nodeid.startswith("tests/testing/"))
    share = len(items) // workers
    first_end = max(0, share - len(waiting))  # where the first and the second share end in ``others``
    second_end = first_end + max(0, share - len(long) + 1)
    return [*waiting, *others[:first_end], *long, *others[first_end:second_end], *forking, *others[second_end:]]
