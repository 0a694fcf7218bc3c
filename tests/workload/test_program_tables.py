"""A program's table gets a warning where a spreadsheet's is refused, and a warning for whatever is not read. Each remedy is followed."""

import json

import pandas as pd
import pytest

import kubesim
from kubesim.workload.demand import read_demand
from kubesim.workload.node_sources import make_nodes

SUMS = [{"arrival": 0, "duration": seconds, "cpu": cpu} for seconds, cpu in ((1, 1), (1, 1), (2, 2), (4, 4))]
NOON = [{"arrival": 43_200.0001, "duration": 1, "cpu": 1}]
CARD = "example.com/CardA"


def warnings_of(source, **options):
    warnings = []
    kubesim.read_trace(source, warn=warnings.append, **options)
    return warnings


def node_warnings(source):
    warnings = []
    make_nodes(source, warnings.append)
    return warnings


@pytest.mark.parametrize(("rows", "doubt"), [(SUMS, "each number is the sum of its column"), (NOON, "a spreadsheet's day number")])
def test_only_csv_text_is_refused_as_a_spreadsheets(rows, doubt, tmp_path):
    frame = pd.DataFrame(rows)
    frame.to_json(tmp_path / "jobs.json", orient="records")
    for source in (rows, frame, tmp_path / "jobs.json"):
        (warning,) = warnings_of(source)
        assert doubt in warning
    frame.to_csv(tmp_path / "jobs.csv", index=False)
    with pytest.raises(ValueError, match=doubt):
        warnings_of(tmp_path / "jobs.csv")


def test_a_unit_in_the_header_ends_the_doubt_about_day_numbers():
    assert warnings_of(pd.DataFrame(NOON).rename(columns={"arrival": "arrival_s"})) == []


def test_a_programs_demand_may_begin_around_noon():
    with pytest.warns(UserWarning, match="name the column days or seconds"):
        series = read_demand("cpu", {"time": [43_200.5], "cpu": [1]})
    assert series == read_demand("cpu", {"seconds": [43_200.5], "cpu": [1]})


def nodes_file(folder, last_name):
    (folder / "nodes.csv").write_text(f"cpu,memory_gib,name\n4,8,1\n4,8,2\n8,16,3\n16,32,{last_name}\n")
    return folder / "nodes.csv"


@pytest.mark.parametrize("name", ["large", "4", "consumer-1", "small.example.com"])
def test_a_row_with_an_ordinary_name_only_may_be_totals(name, tmp_path):
    (warning,) = node_warnings(nodes_file(tmp_path, name))
    assert "nodes.csv:5: this row is read like any other" in warning


@pytest.mark.parametrize("name", ["", "-", "TOTAL", "GrandTotal", "Totaal", "all_nodes", "3 nodes", "合計", "6"])
def test_a_row_with_a_label_is_totals(name, tmp_path):
    with pytest.raises(ValueError, match="nodes.csv:5: this looks like a totals row"):
        make_nodes(nodes_file(tmp_path, name))


JOBS = pd.DataFrame({"owner": ["a", "b"], "name": ["x", "y"], "arrival": 0, "duration": [10, 20], "cpu": 1})


@pytest.mark.parametrize("keys", [["owner"], ["owner", "name"]])
def test_an_index_that_is_named_like_a_column_is_reported(keys):
    indexed = JOBS.set_index(keys)
    (warning,) = kubesim.replay(indexed, 1).warnings
    assert f"index {', '.join(map(repr, keys))}; call reset_index()" in warning
    assert warnings_of(indexed.reset_index(drop=True)) == []
    results = kubesim.replay(indexed.reset_index(), 1)
    assert results.warnings == []
    assert results.jobs["owner"] == ["a", "b"]


@pytest.mark.parametrize("frame", [JOBS.set_index("name", drop=False), JOBS.rename_axis("row"), JOBS.rename_axis("pod")])
def test_an_index_that_adds_nothing_is_not_reported(frame):
    assert warnings_of(frame) == []


def test_a_missing_column_may_be_in_the_index():
    with pytest.raises(ValueError, match=r"'arrival' is missing.* index 'arrival'; call reset_index"):
        warnings_of(JOBS.set_index("arrival"))


def test_the_index_of_a_table_of_nodes_is_reported():
    nodes = pd.DataFrame({"cpu": 8, "memory_gib": 32, "node": ["a", "b"]}).set_index("node")
    for _ in range(2):  # the second replay may reuse the first one's nodes
        (warning,) = kubesim.replay(JOBS, nodes).warnings
        assert "index 'node'" in warning
    assert kubesim.replay(JOBS, nodes.reset_index()).nodes["name"] == ["a", "b"]


CARD_JOBS = [{"arrival": 0, "duration": 10, "cpu": 1, CARD: 1}]


def test_the_capitals_of_a_jobs_resource_can_be_kept():
    nodes = {"count": 1, "template": {"status": {"capacity": {CARD: 1}}}}
    results = kubesim.replay(CARD_JOBS, nodes)
    assert f"is read as {CARD.lower()}, which is another resource" in results.warnings[0]
    assert results.warnings[0].endswith(f"--column {CARD}={CARD}")
    results = kubesim.replay(CARD_JOBS, nodes, columns=f"{CARD}={CARD}")
    assert results.warnings == []
    assert results.jobs["state"] == ["Completed"]


def test_the_capitals_of_a_nodes_resource_are_reported():
    (warning,) = node_warnings([{"cpu": 8, "memory": "8Gi", CARD: 1}])
    assert warning.endswith(f"use {CARD.lower()} everywhere, or keep the capitals with Node objects or a template")
    assert node_warnings([{"cpu": 8, "memory": "8Gi", CARD.lower(): 1, "NVIDIA.com/GPU": 1}]) == []


@pytest.mark.slow
def test_compare_shows_what_was_not_read():
    jobs = JOBS.assign(**{CARD: 0}).set_index("owner")
    nodes = pd.DataFrame([{"name": "a", "cpu": 8, "memory": "8Gi", "example.com/CardB": 1}]).set_index("name")
    comparison = kubesim.compare({"fifo": {"queue": "fifo"}, "sjf": {"queue": "sjf"}}, trace=jobs, nodes=nodes, seeds=1, workers=1)
    for part in ("index 'owner'", "index 'name'", "example.com/carda", "example.com/cardb"):
        assert sum(part in warning for warning in comparison.warnings) == 1


@pytest.mark.parametrize("indent", [None, 2, "\t"])
def test_json_may_escape_a_character_as_two_surrogates(indent, tmp_path):
    nodes = [{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a", "annotations": {"mood": "😀"}}}]
    (tmp_path / "nodes.json").write_text(json.dumps(nodes, indent=indent))
    assert make_nodes(tmp_path / "nodes.json") == make_nodes(nodes)


@pytest.mark.parametrize("others", [{}, {"count": 2}, {"price": 1}])
def test_an_unknown_key_for_a_size_is_named(others):
    with pytest.raises(ValueError, match="'total_cpu' looks like an amount, but is unknown; rename it to cpu"):
        make_nodes([{"name": "a", "total_cpu": 8, "total_memory": "8Gi", **others}])


def test_an_unknown_form_of_nodes_blames_no_single_key():
    with pytest.raises(ValueError, match="nodes: unknown form of nodes, with the keys name, size; expected"):
        make_nodes([{"name": "a", "size": 8}])
