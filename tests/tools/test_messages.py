"""Translations of the package: complete, and compiled."""

from __future__ import annotations

import ast

import pytest

from tools.messages import (
    PACKAGE,
    catalogs,
    compiled,
    extract_messages,
    read_catalog,
    untranslated_in,
)

CATALOGS = catalogs()


def test_there_is_a_german_translation():
    assert "de" in [path.parts[-3] for path in CATALOGS]


@pytest.mark.slow
@pytest.mark.parametrize("path", CATALOGS, ids=lambda path: path.parts[-3])
def test_every_text_is_translated(path):
    catalog = read_catalog(path)
    texts = {message.id for message in extract_messages()}

    assert {message.id for message in catalog} == texts
    assert untranslated_in(catalog) == []


@pytest.mark.slow
@pytest.mark.parametrize("path", CATALOGS, ids=lambda path: path.parts[-3])
def test_django_reads_the_present_translations(path):
    """``make messages`` compiles them."""
    assert path.with_suffix(".mo").read_bytes() == compiled(read_catalog(path))


@pytest.mark.slow
def test_no_translatable_text_is_inside_an_f_string():
    """Babel does not find it there on each version of Python."""
    parts = (
        (path.name, ast.unparse(part))
        for path in PACKAGE.rglob("*.py")
        for string in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(string, ast.JoinedStr)
        for part in ast.walk(string)
        if isinstance(part, ast.Call)
    )

    assert [(name, text) for name, text in parts if text.startswith(("_(", "ngettext("))] == []
