"""A test module can be moved or deleted without breaking another file."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from importlib.util import resolve_name
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
TEST_MODULE = re.compile(r"\btests(?:\.\w+)*?\.test_\w+")


def imports_and_strings(source: str, package: str) -> Iterator[str]:
    """Yield whatever may name a module. Settings and child processes import from strings."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            parent = resolve_name("." * node.level + (node.module or ""), package)
            yield from (f"{parent}.{alias.name}" for alias in node.names)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value


def named_test_modules(source: str, package: str) -> set[str]:
    return set(TEST_MODULE.findall("\n".join(imports_and_strings(source, package))))


def test_no_module_imports_a_test_module():
    found = {}
    for path in set((ROOT / "tests").rglob("*.py")) - {Path(__file__)}:
        relative = path.relative_to(ROOT)
        package = ".".join(relative.parent.parts)
        if modules := named_test_modules(path.read_text(encoding="utf-8"), package):
            found[str(relative)] = modules

    assert found == {}, "Move shared code to a helper module. A module's own name is __name__."


@pytest.mark.parametrize(
    "source",
    [
        "import tests.shop.test_orders",
        "from tests.shop import test_orders",
        "from tests.shop.test_orders import order",
        "from . import test_orders",
        "def later():\n    from ..shop.test_orders import order",
        "MIDDLEWARE = ['tests.shop.test_orders.middleware']",
    ],
)
def test_each_way_to_import_a_test_module_is_found(source):
    assert named_test_modules(source, "tests.shop") == {"tests.shop.test_orders"}


@pytest.mark.parametrize("source", ["from .orders import order", "from tasks import test_tasks"])
def test_helpers_and_the_tests_of_other_projects_may_be_imported(source):
    assert named_test_modules(source, "tests.shop") == set()
