"""A program can tell a table's errors and warnings apart by their fields, without reading their words."""

import pickle

import pytest
import yaml

from kubesim import read_trace
from kubesim.api.problems import UNKNOWN_COLUMNS
from kubesim.workload.traces.csv_rows import TableError
from kubesim.workload.traces.reading import CodedWarn

JOB = {"arrival": 0, "duration": 60, "cpu": 1}


@pytest.mark.parametrize(
    ("row", "column", "problem", "options"),
    [
        (JOB | {"cpu": "many"}, "cpu", "'many'; expected a number", []),
        (JOB | {"Priority": "high"}, "Priority", "'high'; expected a whole number", ["--column ignore=Priority"]),
        ({"arrival": 0, "wallclock": 60, "cpu": 1}, "", "column 'duration' is missing", ["--column duration=wallclock"]),
    ],
)
def test_an_error_has_its_column_its_problem_and_its_options(row, column, problem, options):
    with pytest.raises(TableError) as caught:
        read_trace([row])
    error = pickle.loads(pickle.dumps(caught.value))
    assert (error.column, list(error.suggested_options), str(error)) == (column, options, str(caught.value))
    assert error.problem.startswith(problem)
    assert "--" not in error.problem


def test_the_warning_of_unknown_columns_has_a_code():
    warnings = []
    read_trace([JOB | {"colour": "red"}], warn=CodedWarn(warnings.append))
    [warning] = pickle.loads(pickle.dumps(warnings))
    assert (warning.code, str(warning)) == (UNKNOWN_COLUMNS, "<rows>:0: ignoring unknown columns: 'colour'")


def test_a_users_function_gets_warnings_that_yaml_can_dump(tmp_path):
    path = tmp_path / "jobs.csv"
    path.write_text("arrival,duration,cpu,colour\n5,60,1,red\n-1,60,1,red\n")
    warnings = []
    read_trace(path, [{"cpu": 4, "memory": "8Gi", "colour": "red"}], warnings.append)
    assert len(warnings) == 3
    assert yaml.safe_load(yaml.safe_dump(warnings)) == warnings
