"""The examples of the manual run, page by page, in an empty folder, and print what the page shows. Guides also get examples/.

A fenced block with ``title="name"`` is written to that file. Other ``python`` blocks form one module, which runs under pytest if it
defines tests; a ``text`` block after ``<!-- output -->`` is a part of what it prints. In ``console`` blocks the ``$ kubesim``,
``$ pytest`` and ``$ python`` lines run; ``# exit N`` gives the expected status, and the lines below a command are its whole output.
In shown output ``...`` stands for any text, and the amount of white space does not count.

``REWRITE_PAGES=1 pytest tests/docs/test_pages.py -k PAGE`` writes what commands print now into the page, and keeps its elisions.
"""

import os
import re
import shlex
import sys
from difflib import SequenceMatcher
from pathlib import Path

import pytest

from tests import zygote

ROOT = Path(__file__).resolve().parents[2]
BLOCK = re.compile(r'^(<!-- output -->\n)?```(\w*)(?: title="([^"]+)")?\n(.*?)^```', re.DOTALL | re.MULTILINE)
COMMAND = re.compile(r"^(\$ ((?:kubesim|pytest|python) (?:\\\n|.)*?)(?: +# exit (\d+))?\n)((?:(?!\$ ).*\n)*)", re.MULTILINE)
NEEDS_SHELL = re.compile(r"[|<>&;$*?~`#]")
ALL_PAGES = [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md")), *sorted(ROOT.glob("examples/**/*.md"))]
PAGES = [page for page in ALL_PAGES if re.search("```(python|console)", page.read_text())]


def run(command, folder, status=0, *, may_fork=False):
    """Run a command line. Only ``kubesim`` is ever forked: in a page's own program, the zygote's modules would hide a missing import."""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "PYTEST_ADDOPTS": "-p no:schemathesis"}  # no page uses that plugin, and its import is slow
    environment["CI"] = "true"  # hypothesis then draws the same examples in each run, and has no limits on time
    one_line = command.replace("\\\n", "")
    if may_fork and one_line.startswith("kubesim ") and not NEEDS_SHELL.search(one_line):
        words = [zygote.KUBESIM, *shlex.split(one_line)[1:]]
    else:
        words = ["sh", "-c", command]
    done = zygote.run(words, cwd=folder, env=environment)
    assert done.returncode == status, f"{command}\n{done.stdout}\n{done.stderr}"
    assert "Traceback" not in done.stderr, f"{command}\n{done.stderr}"
    return done


def matches(shown, printed):
    pieces = [re.escape(" ".join(piece.split())) for piece in shown.split("...")]
    return re.fullmatch(".*?".join(pieces), " ".join(printed.split())) is not None


def rewritten(shown, printed):
    """What was printed, with the elisions of what was shown."""
    old, result = shown.splitlines(), []
    patterns = [line for line in old if line.strip(". ")]
    new = [next((each for each in patterns if "..." in each and matches(each, line)), line) for line in printed.splitlines()]
    for _, start, stop, new_start, new_stop in SequenceMatcher(None, old, new, autojunk=False).get_opcodes():
        was, now = old[start:stop], new[new_start:new_stop]
        if "..." in was and len(now) >= len(was):
            now[was.index("...") : len(now) - was[::-1].index("...")] = ["..."]
        elif not was and result and result[-1].endswith("..."):  # the elision covers them
            continue
        result += now
    return "".join(f"{line}\n" for line in result)


def is_for_beginners(page):
    """Such a page must work with only an installed wheel, and each of its commands gets a new interpreter."""
    return page == ROOT / "README.md" or page.parent.name == "tutorials"


def check_commands(page, body, folder):
    for line, command, status, shown in COMMAND.findall(body):
        done = run(command, folder, int(status or 0), may_fork=not is_for_beginners(page))
        printed = (done.stderr if re.search("^kubesim: ", shown, re.MULTILINE) else "") + done.stdout
        if shown.strip() and not matches(shown, printed):
            assert os.environ.get("REWRITE_PAGES"), f"{line}shows\n{shown}but prints\n{printed}"
            page.write_text(page.read_text().replace(line + shown, line + rewritten(shown, printed)))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: f"{page.parent.name}-{page.stem}" if page.parent != ROOT else page.stem)
def test_the_examples_of_a_page_print_what_it_shows(page, tmp_path, request):
    if not is_for_beginners(page):  # `make package` runs the others without conftest.py
        request.getfixturevalue("hypothesis_caches")
        (tmp_path / "examples").symlink_to(ROOT / "examples")
    program, outputs = "", []
    for is_output, language, title, body in BLOCK.findall(page.read_text()):
        if title:
            (tmp_path / title).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / title).write_text(body)
        elif is_output:
            outputs.append(body)
        elif language == "python":
            program += body + "\n\n"
        elif language == "console":
            check_commands(page, body, tmp_path)
    (tmp_path / "page.py").write_text(program)
    has_tests = re.search(r"^(def test_|class Test|Test\w+ = )", program, re.MULTILINE)
    printed = run("pytest -qs page.py" if has_tests else "python page.py", tmp_path).stdout if program else ""
    assert matches("...".join(["", *outputs, ""]), printed), "".join(["the page shows\n", *outputs, "but prints\n", printed])


def test_shown_output_is_compared_and_rewritten():
    shown, printed = "2 lost in ... s\nweb  5m59s\n...\nend\n", "2 lost in 0.4 s\nweb   6m1s\ndb\ncache\nend\n"
    assert not matches(shown, printed) and not matches("2 lost", printed)
    assert rewritten(shown, printed) == "2 lost in ... s\nweb   6m1s\n...\nend\n"
    assert matches(rewritten(shown, printed), printed)
