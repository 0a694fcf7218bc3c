"""docs/reference/results.md names exactly the columns that the tables of results have."""

import re
from collections import defaultdict
from pathlib import Path

import pytest

import kubesim
from kubesim.testing import builders

PAGE = (Path(__file__).parents[2] / "docs/reference/results.md").read_text()
SECTIONS = dict(re.findall(r"^### (.*)\n((?:(?!#).*\n)*)", PAGE, re.MULTILINE))  # heading -> text


@pytest.fixture(scope="module")
def columns(tmp_path_factory):
    """The columns by table, of a cluster with prices and a demand, and of a replay. A resource's name is replaced by *r*."""
    node = builders.node("priced", cpu="8", memory="16Gi")
    node["metadata"]["annotations"] = {"kubesim.dev/price-per-hour": "1"}
    cluster = kubesim.Cluster(nodes=0)
    cluster.apply(node, builders.deployment("web", 1, cpu="1"))
    cluster.run_until_converged().set_demand("Deployment", "web", cpu=0.5)
    trace = tmp_path_factory.mktemp("trace") / "jobs.csv"
    trace.write_text("name,arrival,duration,cpu,gpu,owner\na,0,10,1,1,alice\n")
    found = defaultdict(set)
    for results in (cluster.run_for("1m").results(), kubesim.replay(trace, machine={"size": "fit"})):
        for name, table in results.tables.items():
            found[name].update(re.sub(r"^(cpu|memory|gpu(?!_hours))(?=_|$)", "*r*", column) for column in table.names)
    return found


def quoted_names(text):
    """Return the names in backticks. The page writes a resource's column as *r*, or as *r*`_mean`."""
    return {name.replace("`", "") for name in re.findall(r"\*r\*(?:`\w+`)?|`\w+`", text)}


def section_of(table):
    [text] = [text for heading, text in SECTIONS.items() if table in heading.split()]
    return text


def test_each_section_is_about_tables_that_exist(columns):
    assert {word for heading in SECTIONS for word in heading.split()} - {"and"} == columns.keys()


@pytest.mark.parametrize("table", ["pods", "jobs", "accounting", "nodes", "series", "services"])
def test_the_listed_columns_are_those_of_the_table(columns, table):
    first_cells = re.findall(r"^\| (.*?) \|", section_of(table), re.MULTILINE)
    assert quoted_names(" ".join(first_cells)) == columns[table]


@pytest.mark.parametrize("table", ["faults", "replicas", "demand"])
def test_the_text_names_each_column_of_a_small_table(columns, table):
    assert columns[table] and columns[table] <= quoted_names(section_of(table))


def test_the_columns_of_owners_are_the_metrics_of_jobs(columns):
    others = {name for name in columns["owners"] if not name.startswith(("job", "work_lost"))}
    assert others == {"owner", "suspensions", "core_hours", "gpu_hours"} <= quoted_names(section_of("owners"))
