"""The tox environment for the lowest versions installs exactly the declared lower bounds."""

from __future__ import annotations

import re
import tomllib
from configparser import ConfigParser
from pathlib import Path

from packaging.requirements import Requirement
from packaging.version import Version

ROOT = Path(__file__).parents[2]


def test_every_lower_bound_is_tested():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    declared = list(project["dependencies"])
    for extra, requirements in project["optional-dependencies"].items():
        declared += [] if extra in {"demo", "test", "dev", "docs"} else requirements
    bounds = {
        requirement.name: Version(one.version)
        for requirement in map(Requirement, declared)
        for one in requirement.specifier
        if one.operator == ">="
    }
    tox = ConfigParser(interpolation=None)
    tox.read(ROOT / "tox.ini", encoding="utf-8")
    text = "\n".join(tox["testenv:py311-lowest"].values())
    pins = dict(re.findall(r"([\w-]+)(?:\[.*\])?==([\d.]+)", text))

    assert len(bounds) == len(set(declared))
    assert {name: Version(pins.get(name, "0")) for name in bounds} == bounds
