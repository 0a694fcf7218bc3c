"""The examples of the manual run, page by page, in an empty folder that has examples/.

A fenced block with ``title="name"`` is written to that file. Other ``python`` blocks form one module, which runs under pytest if it
defines tests. In ``console`` blocks the ``$ kubesim``, ``$ pytest`` and ``$ python`` lines run; ``# exit N`` gives the expected status.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
BLOCK = re.compile(r'^```(\w*)(?: title="([^"]+)")?\n(.*?)^```', re.DOTALL | re.MULTILINE)
COMMAND = re.compile(r"^\$ ((?:kubesim|pytest|python) .*?)(?:\s+# exit (\d+))?$", re.MULTILINE)
PAGES = [page for page in [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))] if re.search("```(python|console)", page.read_text())]


def run(command, folder, status=0):
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    done = subprocess.run(command, shell=True, cwd=folder, env=environment, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == status, f"{command}\n{done.stdout}\n{done.stderr}"
    assert "Traceback" not in done.stderr, f"{command}\n{done.stderr}"


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_the_examples_of_a_page_run(page, tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    program = ""
    for language, title, body in BLOCK.findall(page.read_text()):
        if title:
            (tmp_path / title).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / title).write_text(body)
        elif language == "python":
            program += body + "\n\n"
        elif language == "console":
            for command, status in COMMAND.findall(body.replace("\\\n", "")):
                run(command, tmp_path, int(status or 0))
    if program:
        (tmp_path / "page.py").write_text(program)
        has_tests = re.search(r"^(def test_|class Test|Test\w+ = )", program, re.MULTILINE)
        run("pytest -q -p no:schemathesis page.py" if has_tests else "python page.py", tmp_path)
