"""The structure of the package is what docs/internals/architecture.md describes."""

from __future__ import annotations

import ast
import re
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


def test_the_architecture_page_lists_the_layers_that_are_enforced():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    layers = project["tool"]["importlinter"]["contracts"][0]["layers"]
    guide = (ROOT / "docs/internals/architecture.md").read_text(encoding="utf-8")
    section = guide.partition("\n## Package layout\n")[2].partition("\n## ")[0]

    listed = re.findall(r"^\| (`.*?`) \| ", section, re.M)

    assert [set(re.findall(r"\w+", row)) for row in listed] == [
        set(re.findall(r"\w+", layer)) for layer in layers
    ]


def test_the_table_of_features_leads_to_files_that_exist():
    page = (ROOT / "docs/internals/architecture.md").read_text(encoding="utf-8")
    section = page.partition("\n## Where a feature is\n")[2].partition("\n## ")[0]
    paths = re.findall(r"`([\w/]+(?:\.py|/))`", section)

    assert len(paths) > 100
    assert [path for path in paths if not (ROOT / "django_pgjobs" / path).exists()] == []


def test_the_reading_path_is_short_and_leads_to_code_that_exists():
    page = (ROOT / "docs/internals/architecture.md").read_text(encoding="utf-8")
    section = page.partition("\n## Reading path\n")[2].partition("\n## ")[0]
    steps = re.findall(r"^\| \d+ \| `(.*?)` \| (.*?) \|.* \| (.+?) \|$", section, re.M)

    assert 0 < len(steps) <= 17
    for path, start, tests in steps:
        assert all((ROOT / "tests" / name).exists() for name in tests.strip("`").split("`, `"))
        source = (ROOT / "django_pgjobs" / path).read_text(encoding="utf-8")
        for name in re.findall(r"(\w+)`", start):
            assert re.search(rf"(def |/){name}\b", source), (path, name)


def identifiers_in(path):
    """Return a module's names, attributes and imports, without its comments and strings."""
    nodes = ast.walk(ast.parse(path.read_text(encoding="utf-8")))
    fields = ("id", "attr", "name", "arg", "module")
    return {name for node in nodes for field in fields if (name := getattr(node, field, None))}


@pytest.mark.parametrize("folder", ["claim", "finish", "stages"])
def test_the_workers_core_knows_no_integration(folder):
    integration = re.compile(r"mail|smtp|newsletter|webhook|outbox|url|celery", re.IGNORECASE)
    modules = list((ROOT / "django_pgjobs/worker" / folder).rglob("*.py"))

    found = {(path.name, name) for path in modules for name in identifiers_in(path)}

    assert found
    assert [pair for pair in found if integration.search(" ".join(pair))] == []


def test_each_package_says_what_belongs_in_it():
    packages = set((ROOT / "django_pgjobs").rglob("__init__.py"))
    packages.remove(ROOT / "django_pgjobs/migrations/__init__.py")

    assert [str(path) for path in packages if not path.read_text().startswith('"""')] == []
