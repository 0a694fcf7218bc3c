"""Tables as ``numpy.savetxt`` writes them: the header and the footer are comments."""

import numpy as np
import pytest

from kubesim import read_trace
from kubesim.workload.node_sources import make_nodes

JOBS = [[0, 100, 8], [1, 50, 0.5]]
HEADER = "arrival duration cpu"


def jobs_of(path, **options):
    trace = read_trace(path, warn=lambda text: None, **options)
    return np.column_stack([trace.arrival_ns_J / 1e9, trace.duration_ns_J / 1e9, trace.requests_PR[:, 0] / 1000]).tolist()


@pytest.mark.parametrize(
    ("saving", "columns"),
    [
        ({"header": HEADER}, {}),
        ({"header": HEADER, "fmt": "%8.1f", "newline": " \r\n"}, {}),
        ({"header": f"jobs of May, by hand\n{HEADER}\nin seconds and cores", "footer": "that is all"}, {}),
        ({"header": HEADER, "footer": "the end"}, {}),  # with its "#", the footer has as many cells as a row
        ({"header": HEADER.replace(" ", ","), "delimiter": ","}, {}),
        ({"header": "a b c"}, {"arrival": "a", "duration": "b", "cpu": "c"}),
        ({"header": "a b c"}, {"arrival": "1", "duration": "2", "cpu": "3"}),
    ],
)
def test_a_header_may_be_a_comment(saving, columns, tmp_path):
    np.savetxt(tmp_path / "jobs.txt", JOBS, **saving)
    assert jobs_of(tmp_path / "jobs.txt", columns=columns) == JOBS


def test_a_column_may_have_that_mark_as_its_title(tmp_path):
    (tmp_path / "jobs.txt").write_text(f"# {HEADER}\n1 0 100 8\n2 1 50 0.5\n")
    assert jobs_of(tmp_path / "jobs.txt") == JOBS


@pytest.mark.parametrize("rows", ["0 100 8\n1 50\n", "1 0 100 8\n1 50 8\n"])
def test_a_short_row_is_refused(rows, tmp_path):
    (tmp_path / "jobs.txt").write_text(f"# {HEADER}\n{rows}")
    with pytest.raises(ValueError, match=r"jobs.txt:3: the row has \d cells"):
        jobs_of(tmp_path / "jobs.txt")


def test_a_table_of_nodes_may_have_such_a_header(tmp_path):
    np.savetxt(tmp_path / "nodes.txt", [[8, 32, 2]], header="cpu memory_gib count")
    assert make_nodes(tmp_path / "nodes.txt") == make_nodes({"cpu": [8], "memory_gib": [32], "count": [2]})


@pytest.mark.parametrize("name", ["nodes.txt", "nodes.csv", "nodes"])
@pytest.mark.parametrize("saving", [{}, {"fmt": "%d"}, {"fmt": "%6.1f"}, {"fmt": "%d", "comments": ""}, {"footer": "that is all"}])
def test_a_table_of_nodes_may_have_only_two_columns(name, saving, tmp_path):
    np.savetxt(tmp_path / name, [[16, 128], [8, 256]], header="cpu memory_gib", **saving)
    assert make_nodes(tmp_path / name) == make_nodes({"cpu": [16, 8], "memory_gib": [128, 256]})


def test_a_single_column_may_have_spaces_in_its_title_and_its_numbers(tmp_path):
    (tmp_path / "jobs.txt").write_text("Memory (MiB)\n1 024\n")
    assert read_trace(tmp_path / "jobs.txt", needs_times=False).requests_PR.tolist() == [[0, 2**30]]
