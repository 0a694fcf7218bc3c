"""A MkDocs hook. The manual links to READMEs outside ``docs/``, and this adds them to the site, under ``code/``.

The links are relative paths, so that they work in a checkout too. A README's link to a source file becomes plain text in the site.
"""

import posixpath
import re
from collections.abc import Iterator
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parents[1]
LINK = re.compile(r"(?P<image>!?)\[(?P<text>[^\[\]]*)\]\((?P<path>[\w./-]+)(?P<anchor>#[\w-]+)?\)")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add each page outside ``docs/`` that the manual links to, with its pictures."""
    pages = {target for page in files.documentation_pages() for _, target in _links_of(_in_checkout(page.src_uri))}
    pages = {page for page in pages if not page.startswith("docs/")}
    pictures = {target for page in pages for link, target in _links_of(page) if link["image"]}
    for path in sorted(pages | pictures):
        files.append(File.generated(config, _in_site(path), abs_src_path=str(ROOT / path), inclusion=InclusionLevel.NOT_IN_NAV))
    return files


def on_page_markdown(markdown: str, page: Page, files: Files, **_: object) -> str:
    """Point each link that leads into or out of ``docs/`` at its place in the site."""
    source = _in_checkout(page.file.src_uri)

    def relink(link: re.Match[str]) -> str:
        target = _target_of(link, source)
        if not target.startswith("docs/") and files.get_file_from_path(_in_site(target)) is None:
            return link["text"]
        path = posixpath.relpath(_in_site(target), posixpath.dirname(page.file.src_uri) or ".")
        return f"{link['image']}[{link['text']}]({path}{link['anchor'] or ''})"

    return LINK.sub(relink, markdown)


def _links_of(page: str) -> Iterator[tuple[re.Match[str], str]]:
    for link in LINK.finditer((ROOT / page).read_text(encoding="utf-8")):
        yield link, _target_of(link, page)


def _target_of(link: re.Match[str], page: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link["path"]))


def _in_site(path: str) -> str:
    return path.removeprefix("docs/") if path.startswith("docs/") else f"code/{path}"


def _in_checkout(path: str) -> str:
    return path.removeprefix("code/") if path.startswith("code/") else f"docs/{path}"
