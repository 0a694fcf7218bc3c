"""Third-party data, which stays out of the repository. The table in ``tests/README.md`` says where each piece comes from."""

import os
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parent
FOLDER = Path(os.environ.get("KUBESIM_EXTERNAL") or TESTS.parents[1] / "shared")


def source_of(name):
    """Return the repository, commit and path in the table's row for a name."""
    for line in (TESTS / "README.md").read_text(encoding="utf-8").splitlines():
        if line.startswith(f"| `{name}` |"):
            _, repository, commit, path = line.replace("`", "").strip("| ").split(" | ")
            return f"{repository} at {commit}, {path}"
    raise LookupError(f"the table of third-party data in tests/README.md lacks {name}")


def external(name):
    """Return the path of a file or folder. If it is absent, skip the test and name its source."""
    source = source_of(name)
    if not (FOLDER / name).exists():
        pytest.skip(f"needs {name} in KUBESIM_EXTERNAL (tests/README.md), from {source}")
    return FOLDER / name
