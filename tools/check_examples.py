"""Type-check the Python examples of the manual, as a user's editor would. Exit status 1: mypy rejects one.

Each page becomes one module whose lines have the numbers that they have on the page.
"""

import re
import sys
from pathlib import Path

from mypy import api

BLOCK = re.compile(r"^```python\n(.*?)^```", re.DOTALL | re.MULTILINE)
FILE_BLOCK = re.compile(r'^```python title="(\w+\.py)"\n(.*?)^```', re.DOTALL | re.MULTILINE)
FOLDER = Path(".build/examples")


def module_of(page: str) -> str:
    """Return the code of a page's untitled Python blocks, with blank lines for the rest."""
    lines: list[str] = []
    for block in BLOCK.finditer(page):
        lines += [""] * (page.count("\n", 0, block.start(1)) - len(lines))
        lines += block[1].splitlines()
    return "\n".join(lines)


def main() -> int:
    """Write the modules, run mypy on them, and print its errors with the names of the pages."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    pages = {}
    for page in [Path("README.md"), *sorted(Path("docs").rglob("*.md")), *sorted(Path("examples").rglob("*.md"))]:
        name = re.sub(r"\W", "_", str(page))
        module = FOLDER / f"{name}.py"
        text = page.read_text(encoding="utf-8")
        module.write_text(module_of(text), encoding="utf-8")
        for file_name, code in FILE_BLOCK.findall(text):  # an untitled block may import it
            (FOLDER / file_name).write_text(code, encoding="utf-8")
        pages[str(module)] = str(page)
    report, errors, status = api.run(list(pages))
    for module, page in pages.items():
        report = report.replace(module, page)
    print(report + errors, end="")
    return status


if __name__ == "__main__":
    sys.exit(main())
