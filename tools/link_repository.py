"""Prepare a checkout for an upload to PyPI, which can't resolve the README's relative links.

    python tools/link_repository.py REPOSITORY_URL TAG

The release workflow passes both. This edits README.md and pyproject.toml; don't commit the result.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

#: The target of a Markdown link or picture, unless it has a scheme or is an anchor in the page.
_RELATIVE = re.compile(r"(?<=\]\()(?!\w+:|#)[^)\s]+(?=\))")
_PICTURES = (".png", ".jpg", ".svg")


def with_absolute_links(markdown: str, repository: str, tag: str) -> str:
    """Return Markdown whose links lead to the files of one version in a GitHub repository."""

    def absolute(target: re.Match[str]) -> str:
        view = "raw" if target[0].endswith(_PICTURES) else "blob"
        return f"{repository}/{view}/{tag}/{target[0]}"

    # Every second piece is a block of code, where `handlers[name](job)` is no link.
    pieces = markdown.split("```")
    pieces[::2] = [_RELATIVE.sub(absolute, prose) for prose in pieces[::2]]
    return "```".join(pieces)


def main(repository: str, tag: str) -> None:
    """Edit the files in the current directory."""
    readme = Path("README.md")
    text = with_absolute_links(readme.read_text(encoding="utf-8"), repository, tag)
    readme.write_text(text, encoding="utf-8")
    with Path("pyproject.toml").open("a", encoding="utf-8") as project:
        project.write(
            "\n[project.urls]\n"
            f'Source = "{repository}"\n'
            f'Documentation = "{repository}/blob/{tag}/docs/index.md"\n'
            f'Changelog = "{repository}/blob/{tag}/CHANGELOG.md"\n'
        )


if __name__ == "__main__":
    main(*sys.argv[1:])
