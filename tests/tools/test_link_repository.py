"""The description and the URLs that PyPI shows."""

from __future__ import annotations

import re
import shutil
import tomllib
from pathlib import Path

import pytest

from tools.link_repository import main, with_absolute_links

ROOT = Path(__file__).parents[2]
REPOSITORY = "https://git.example.com/owner/name"


def test_every_link_leads_to_a_file_of_the_tag(tmp_path, monkeypatch):
    for name in ("README.md", "pyproject.toml"):
        shutil.copy(ROOT / name, tmp_path)
    monkeypatch.chdir(tmp_path)

    main(REPOSITORY, "v1")

    links = re.findall(r"\]\(([^#)][^)]*)\)", Path("README.md").read_text(encoding="utf-8"))
    urls = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))["project"]["urls"]
    assert urls.pop("Source") == REPOSITORY
    assert f"{REPOSITORY}/raw/v1/docs/images/overview.png" in links
    for link in [*links, *urls.values()]:
        assert link.startswith("https://")
        if ours := re.match(rf"{re.escape(REPOSITORY)}/(?:blob|raw)/v1/([^#]+)", link):
            assert (ROOT / ours[1]).is_file()


@pytest.mark.parametrize(
    "text", ["[a](#anchor)", "[a](https://example.com/a.md)", "```\nhandlers[name](job)\n```"]
)
def test_other_links_and_code_stay(text):
    assert with_absolute_links(text, REPOSITORY, "v1") == text
