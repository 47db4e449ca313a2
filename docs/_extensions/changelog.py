"""Publish the repository's ``CHANGELOG.md`` in place of the page that links to it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from sphinx.application import Sphinx


def include(app: Sphinx, page: str, source: list[str]) -> None:
    """Replace the page's text, with links that start from its folder."""
    if page == "reference/changelog":
        path = Path(app.srcdir).parent / "CHANGELOG.md"
        app.env.note_dependency(str(path))
        source[0] = path.read_text(encoding="utf-8").replace("](docs/", "](../")


def setup(app: Sphinx) -> dict[str, Any]:
    """Register the extension."""
    app.connect("source-read", include)
    return {"parallel_read_safe": True}
