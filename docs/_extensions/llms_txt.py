"""Add ``llms.txt`` (https://llmstxt.org) to the site, and each page's Markdown next to its HTML.

The links are relative unless ``html_baseurl`` is set.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urljoin

from docutils import nodes
from sphinx import addnodes
from sphinx.application import Sphinx


def introduction(app: Sphinx, page: str) -> str:
    """Return the first paragraph under the page's title, or nothing if it has none."""
    section = app.env.get_doctree(page).next_node(nodes.section)
    paragraphs = (node for node in section if isinstance(node, nodes.paragraph))
    return next((" ".join(node.astext().split()) for node in paragraphs), "")


def lines(app: Sphinx) -> Iterator[str]:
    """Yield a section for each table of contents on the index page."""
    root = app.config.root_doc
    yield f"# {app.config.project}\n\n> {introduction(app, root)}"
    for toctree in app.env.get_doctree(root).findall(addnodes.toctree):
        yield f"\n## {toctree['caption'] or 'Docs'}\n"
        for page in toctree["includefiles"]:
            url = urljoin(app.config.html_baseurl, f"{page}.md")
            link = f"- [{app.env.titles[page].astext()}]({url})"
            sentence = re.split(r"(?<=\.) ", introduction(app, page))[0].removesuffix(":")
            yield f"{link}: {sentence}" if sentence else link


def write(app: Sphinx, error: Exception | None) -> None:
    """Write the files after an HTML build."""
    if error is not None or app.builder.format != "html":
        return
    for page in app.env.found_docs:
        shutil.copyfile(app.env.doc2path(page), Path(app.outdir, f"{page}.md"))
    Path(app.outdir, "llms.txt").write_text("\n".join(lines(app)) + "\n", encoding="utf-8")


def setup(app: Sphinx) -> dict[str, Any]:
    """Register the extension."""
    app.connect("build-finished", write)
    return {"parallel_read_safe": True}
