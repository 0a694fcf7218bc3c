"""The filter and score kernels give the same bits on aarch64, under qemu, as on this processor."""

import shutil
import subprocess
from pathlib import Path

import pytest

DRIVER = Path(__file__).with_name("kernels_digest.c")
KERNELS = Path(__file__).parents[2] / "kubesim" / "_core" / "scheduler"
FLAGS = ["-O3", "-ffp-contract=off"]  # as in setup.py


def digests(program, compiler, runner=()):
    subprocess.run([*compiler, *FLAGS, f"-I{KERNELS}", DRIVER, "-o", program, "-lm"], check=True)
    output = subprocess.run([*runner, program], check=True, capture_output=True, text=True).stdout
    return {line.split()[1] for line in output.splitlines()}


def test_aarch64_and_this_processor_agree(tmp_path):
    if not (shutil.which("aarch64-linux-gnu-gcc") and shutil.which("qemu-aarch64")):
        pytest.skip("aarch64-linux-gnu-gcc and qemu-aarch64 are not on PATH")
    native = digests(tmp_path / "native", ["cc"])
    assert len(native) == 1
    assert digests(tmp_path / "arm", ["aarch64-linux-gnu-gcc", "-static"], ["qemu-aarch64"]) == native
