"""Comments and docstrings cite only files and modules that exist."""

from __future__ import annotations

import ast
import re
import tokenize
from collections.abc import Iterator
from functools import cache
from io import StringIO
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "django_pgjobs"
CHECKED = ("django_pgjobs", "tests", "tools", "benchmarks")

#: Neither an absolute path, nor the end of a URL or of a pattern such as ``<name>.up.sql``.
FILE = re.compile(r"(?<![\w/.*>}-])\w[\w/.-]*\.(?:py|sql|md|toml)\b(?!\.\w)")

#: Only packages whose names aren't also those of a library or a common variable.
MODULE = re.compile(r"(?<![\w/.])(?:definitions|producer|store)(?:\.\w+)+")

#: The files of a user's project, and the name of a tool.
NOT_OURS = {"manage.py", "asgi.py", "wsgi.py", "coverage.py"}


@cache
def known_files() -> set[str]:
    """Return each way to cite a file: by its name, with any number of the folders above it."""
    paths = list(ROOT.glob("*.*"))
    for folder in (*CHECKED, "docs", "example_project"):
        paths += (ROOT / folder).rglob("*.*")
    names = set(NOT_OURS)
    for path in paths:
        parts = path.relative_to(ROOT).parts
        names.update("/".join(parts[start:]) for start in range(len(parts)))
    return names


def has_module(dotted_name: str) -> bool:
    """Return whether a name leads to a package, into a module, or to a name in a package."""
    folder = PACKAGE
    for part in dotted_name.split("."):
        if not (folder / part / "__init__.py").exists():
            source = (folder / "__init__.py").read_text(encoding="utf-8")
            return (folder / f"{part}.py").exists() or part in re.findall(r"\w+", source)
        folder /= part
    return True


def find_missing(text: str) -> set[str]:
    files = set(FILE.findall(text)) - known_files()
    modules = {name for name in MODULE.findall(FILE.sub("", text)) if not has_module(name)}
    return files | modules


def read_comments(source: str, suffix: str) -> Iterator[str]:
    if suffix == ".sql":
        yield from re.findall(r"--.*", source)
        return
    for token in tokenize.generate_tokens(StringIO(source).readline):
        if token.type == tokenize.COMMENT:
            yield token.string
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            yield ast.get_docstring(node) or ""


def find_stale_citations(source: str, suffix: str) -> set[str]:
    # Parsing is slow, and few files need it.
    if not find_missing(source):
        return set()
    return find_missing("\n".join(read_comments(source, suffix)))


@pytest.mark.parametrize("folder", CHECKED)
def test_comments_cite_only_what_exists(folder):
    found = {}
    for path in (ROOT / folder).rglob("*.*"):
        # A released migration is never edited.
        is_migration = "migrations" in path.parts and path.name[0].isdigit()
        if is_migration or path.suffix not in {".py", ".sql"}:
            continue
        if stale := find_stale_citations(path.read_text(encoding="utf-8"), path.suffix):
            found[str(path.relative_to(ROOT))] = stale

    assert found == {}


@pytest.mark.parametrize(
    ("suffix", "template"),
    [(".py", "x = 1  # See {}."), (".py", 'def f(): "See ``{}``."'), (".sql", "-- See {}.")],
)
@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        ("handlers.sql", "check_fence.sql"),
        ("store/finish/finishing.py", "producer/finish.py"),
        ("store.gates.batches.keep_batch_open", "store.batches.keep_batch_open"),
    ],
)
def test_a_stale_citation_is_found(suffix, template, right, wrong):
    assert find_stale_citations(template.format(right), suffix) == set()
    assert find_stale_citations(template.format(wrong), suffix) == {wrong}


def test_code_is_no_citation():
    assert find_stale_citations('write("# gone.py", step.sql)', ".py") == set()
