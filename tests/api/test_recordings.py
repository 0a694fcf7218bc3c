"""Defaults, validation and printer columns, on the objects that a v1.36 server received and stored."""

import copy
import gzip
import json
from pathlib import Path
from typing import Any

import pytest

from kubesim.api.kinds import KINDS

RECORDED = gzip.decompress(Path(__file__).with_name("recordings.jsonl.gz").read_bytes())
LINES = [line for line in map(json.loads, RECORDED.splitlines()) if line["resource"] in KINDS]
CREATED = [line for line in LINES if line["status"] < 300 and line["verb"] != "patch"]


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.resource)
def test_defaults_are_idempotent_and_write_into_nothing(kind: Any) -> None:
    for line in CREATED:
        if line["resource"] != kind.resource:
            continue
        body = line["body"]
        before = copy.deepcopy(body)
        filled = kind.default(body)
        assert before == body, line["case"]
        assert kind.default(filled) is filled, line["case"]
        assert kind.default(copy.deepcopy(filled)) == filled, line["case"]


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.resource)
def test_what_a_server_stored_is_valid(kind: Any) -> None:
    stored = [line["answer"] for line in LINES if line["resource"] == kind.resource and line["status"] < 300]
    for obj in stored:
        before = copy.deepcopy(obj)
        assert [str(error) for error in kind.validate_update(obj, obj)] == []
        assert before == obj


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.resource)
def test_every_stored_object_has_its_cells(kind: Any) -> None:
    now_ns = 1_767_225_600_000_000_000 + 90 * 60 * 1_000_000_000
    for line in LINES:
        if line["resource"] == kind.resource and line["status"] < 300:
            cells = {column.name: column.cell(line["answer"], now_ns) for column in kind.columns}
            assert cells["Name"]
            assert cells.get("Age", "90m") == "90m" or "creationTimestamp" not in line["answer"]["metadata"]
            for name, value in kind.selectable_fields.items():
                assert isinstance(value(line["answer"]), str), name
