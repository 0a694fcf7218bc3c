"""The files, names and make targets that the documentation mentions exist."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PATTERNS = ("*.md", "*/README.md", "docs/**/*.md", "examples/**/*.md", "kubesim/**/README.md", "bench/*/README.md", "tests/*/README.md")
PAGES = {page: page.read_text() for pattern in PATTERNS for page in ROOT.glob(pattern)}


def mentions(pattern):
    found = [(page, match) for page, text in PAGES.items() for match in re.findall(pattern, text, re.MULTILINE)]
    assert found
    return found


def test_links_and_examples_exist():
    assert [(page.name, link) for page, link in mentions(r"\]\(([\w./-]+)[#)]") if not (page.parent / link).exists()] == []
    assert [path for _, path in mentions(r"`(examples/[\w./-]+)`") if not (ROOT / path).exists()] == []


def anchors_of(page):
    headings = re.findall(r"^#+ (.*)", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}


def test_linked_headings_exist():
    for page, (link, anchor) in mentions(r"\]\(([\w./-]*)#([\w-]+)\)"):
        if not page.is_relative_to(ROOT / "docs"):  # mkdocs checks the manual
            assert anchor in anchors_of(page.parent / (link or page.name)), f"{page} links to {link}#{anchor}"


def test_the_index_links_every_page_of_the_manual():
    index = ROOT / "docs/index.md"
    linked = {index.parent / link for link in re.findall(r"\]\(([\w./-]+)", PAGES[index])}
    assert set(ROOT.glob("docs/**/*.md")) - linked == {index}


def test_the_manual_links_each_readme_that_it_names():
    """Only a linked one is built into the site."""
    manual = {page: text for page, text in PAGES.items() if page.is_relative_to(ROOT / "docs")}
    assert [page.name for page, text in manual.items() if "README" in re.sub(r"\]\([^)]*\)", "", text)] == []


def test_named_classes_and_functions_exist():
    for _, (path, name) in mentions(r"`((?!examples)\w+/[\w/]+\.pyx?):([\w.]+)`"):
        source = (ROOT / "kubesim" / path).read_text()
        assert all(re.search(rf"(class|def) {part}\b", source) for part in name.split(".")), f"{path} has no {name}"


def test_make_targets_exist():
    targets = re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    assert {target for _, target in mentions(r"`make ([a-z-]+)")} <= set(targets)


def test_no_page_has_merge_conflict_markers():
    assert [page.name for page, text in PAGES.items() if re.search(r"^(<{7}|>{7}) ", text, re.MULTILINE)] == []
