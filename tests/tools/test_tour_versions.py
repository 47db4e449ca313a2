"""The docs list exactly the packages that the tour installs."""

from __future__ import annotations

import re
from configparser import ConfigParser
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_the_documented_versions_are_the_tested_ones():
    tox = ConfigParser(interpolation=None)
    tox.read(ROOT / "tox.ini", encoding="utf-8")
    page = (ROOT / "docs/reference/packages.md").read_text(encoding="utf-8")

    pinned = re.findall(r"(\S+)==(\S+)", tox["testenv:tour"]["deps"])

    assert sorted(re.findall(r"(django-\S+) ([\d.]+)", page)) == sorted(pinned)
