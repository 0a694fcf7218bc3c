"""A failed write keeps what was there, and the same call can be made again."""

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

import kubesim
from kubesim._base.output import replacing, write_file

PODS = [{"arrival": 0, "duration": 1, "cpu": 1}]


def fail(*arguments):
    raise OSError(28, "No space left on device")


def test_a_failed_write_keeps_the_old_file(tmp_path):
    write_file(tmp_path / "a", b"old")
    with pytest.raises(OSError, match="No space"), replacing(tmp_path / "a") as file:
        fail(file.write(b"new"))
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"old"]


def test_a_replaced_file_keeps_its_mode_and_its_links(tmp_path):
    (tmp_path / "a").touch(0o640)
    (tmp_path / "link").symlink_to("a")
    write_file(tmp_path / "link", b"new")
    assert (tmp_path / "a").read_bytes() == b"new" and (tmp_path / "a").stat().st_mode & 0o777 == 0o640


def test_results_can_be_saved_again_after_a_failure_or_a_kill(tmp_path):
    results = kubesim.replay(PODS, nodes=1)
    with pytest.raises(OSError, match="No space"):
        results.save(tmp_path, beside=fail)
    (tmp_path / ".kubesim-killed.tmp").mkdir()
    results.save(tmp_path)
    assert kubesim.Results.load(tmp_path) == results


@pytest.mark.parametrize("form", [str, Path])
def test_an_edited_input_folder_makes_another_study(tmp_path, form):
    def study():
        return kubesim.sweep(lambda folder, seed: 1, {"folder": [form(tmp_path)]}, workers="serial", output=tmp_path / "study")

    (tmp_path / "pods.csv").write_text("one")
    assert study() == study()
    (tmp_path / "pods.csv").write_text("two")
    with pytest.raises(ValueError, match="another study"):
        study()


def test_a_column_of_mixed_types_becomes_text_in_parquet(tmp_path):
    parquet = pytest.importorskip("pyarrow.parquet")
    kubesim.Table({"size": ["auto", 3, None]}).to_parquet(tmp_path / "a.parquet")
    assert parquet.read_table(tmp_path / "a.parquet")["size"].to_pylist() == ["auto", "3", None]


@pytest.mark.slow
def test_a_busy_worker_ends_with_its_parent():
    script = "import os, time, kubesim\nkubesim.sweep(lambda a, seed: (print('busy', flush=True), time.sleep(60)), {'a': [1]}, workers=1)"
    with subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as parent:
        assert parent.stdout.readline() == b"busy\n"
        parent.kill()
        os.set_blocking(parent.stdout.fileno(), False)
        deadline = time.monotonic() + 30
        while (rest := parent.stdout.read()) is None and time.monotonic() < deadline:  # the pipe closes when its last writer ends
            time.sleep(0.05)
        assert rest == b""
