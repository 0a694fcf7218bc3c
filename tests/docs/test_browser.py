"""The built manual in headless Chromium: no page is wider than a laptop or a phone, no table splits a word, and every picture loads."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.browser import chromium

ROOT = Path(__file__).resolve().parents[2]
PAGE_COUNT = len(list(ROOT.glob("docs/**/*.md")))
TOO_WIDE = """
const width = document.documentElement.clientWidth;
const boxes = [...document.querySelectorAll('article table, article img')].filter(each => each.getBoundingClientRect().right > width);
const broken = [...document.images].filter(image => !image.naturalWidth);
return [document.documentElement.scrollWidth > width, ...[...boxes, ...broken].map(each => each.outerHTML.slice(0, 120))].filter(Boolean);
"""
SPLIT_WORDS = r"""
const split = [], range = document.createRange();
for (const cell of document.querySelectorAll('article td, article th')) {
  const texts = document.createTreeWalker(cell, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    for (const word of texts.currentNode.data.matchAll(/(?<!\S)[\w,]{2,20}(?!\S)/g)) {
      range.setStart(texts.currentNode, word.index);
      range.setEnd(texts.currentNode, word.index + word[0].length);
      if (range.getClientRects().length > 1) split.push(word[0]);
    }
  }
}
return split;
"""


def pages_of(site):
    return sorted(page for page in site.rglob("*.html") if page.name != "404.html")


def has_every_page(site):
    """The site also has the READMEs that the manual links, under ``code/``."""
    return sum(not page.is_relative_to(site / "code") for page in pages_of(site)) == PAGE_COUNT


def is_up_to_date(site):
    """Whether the site has every page, and each is newer than the manual's sources and the code whose docstrings it shows."""
    if not has_every_page(site):
        return False
    code = [path for path in ROOT.glob("kubesim/**/*") if path.suffix in (".py", ".pyi", ".so")]
    readmes = [path for folder in ("kubesim", "tests", "bench", "examples") for path in ROOT.glob(f"{folder}/**/README.md")]
    sources = [ROOT / "mkdocs.yml", ROOT / "tools/manual_hook.py", *ROOT.glob("docs/**/*"), *readmes, *code]
    return min(page.stat().st_mtime for page in pages_of(site)) > max(source.stat().st_mtime for source in sources)


def built_site(folder):
    """Return the site of ``make docs`` if it is up to date. Otherwise build one in this folder."""
    if is_up_to_date(ROOT / "site"):
        return ROOT / "site"
    subprocess.run([sys.executable, "-m", "mkdocs", "build", "--quiet", "--site-dir", folder], cwd=ROOT, check=True)
    return folder


def test_no_page_is_wider_than_its_window(tmp_path):
    pytest.importorskip("material", reason="the extra `docs` is not installed")
    with chromium(tmp_path / "profile") as browser:
        site = built_site(tmp_path / "site")
        assert has_every_page(site)
        problems = {}
        for page in pages_of(site):
            browser.get(page.as_uri())
            for width in (1280, 400):
                screen = {"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": False}
                browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
                assert browser.execute_script("return innerWidth") == width
                if found := browser.execute_script(TOO_WIDE) + browser.execute_script(SPLIT_WORDS):
                    problems[str(page.relative_to(site)), width] = found
    assert problems == {}
