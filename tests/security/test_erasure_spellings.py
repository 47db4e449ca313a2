"""Which spellings of an argument or a text an erasure takes for the same person."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from decimal import Decimal
from types import SimpleNamespace
from uuid import UUID

import pytest

from django_pgjobs.operations.privacy.spellings import Spellings, spell_uuids
from django_pgjobs.operations.privacy.task_formats import walk
from django_pgjobs.operations.privacy.texts import Texts

ID = UUID(int=0xABC)
NOON = datetime(2020, 1, 2, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("given", "stored"),
    [
        ("ann@example.com", "Ann@Example.com"),
        ("ann", " ann\n"),
        ("True", True),
        ("2020-01-02", NOON.date()),
        ("2020-01-02T13:00+01:00", NOON),
        (NOON, NOON.isoformat()),
        ("1 hour", timedelta(hours=1)),
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}),
        (ID, ID.hex.upper()),
        (ID.urn, ID),
        (repr(ID), ID),
        (f"{{{ID}}}", ID),
        ("false", False),
        ("0", 0),
        ("0.1", 0.1),
        ("1.50", Decimal("1.5")),
        (7, "7"),
        ("12:00", NOON.time()),
        ([1, [2, 10]], (1, frozenset({10, 2}))),
        ({1, 2}, frozenset({1, 2})),
        ({"1": 1, "a": 2}, {1: 1, "a": 2}),
    ],
    ids=repr,
)
def test_an_argument_matches_in_another_spelling(given, stored):
    assert Spellings(given).is_spelled_by(stored)


@pytest.mark.parametrize(
    ("given", "stored"),
    [("aBc", "abc"), (1, True), ([1, 2], [2, 1]), ("0815", 815), ("1,234,567", 1234567)],
)
def test_an_argument_that_may_be_another_id_does_not_match(given, stored):
    assert not Spellings(given).matches(stored)


def test_a_uuid_is_spelled_in_both_cases_with_and_without_hyphens():
    spellings = (str(ID), str(ID).upper(), ID.hex, ID.hex.upper())

    assert spell_uuids(f"user:{ID}") == {f"user:{one}" for one in spellings}
    assert spell_uuids(ID.urn) == {ID.urn, *spellings}
    for longer in (f"f{ID.hex}", f"{ID.hex}f"):
        assert spell_uuids(longer) == {longer}


@pytest.mark.parametrize(
    ("given", "stored", "is_match"),
    [
        ("Zoë Li", "Zoe\u0308 Li", True),
        ("Özil", r"Sent to \u00f6zil", True),
        ("Ann Lee", "ANN LEE", True),
        ("Ann Lee", b"To Ann Lee", True),
        (r"shop\ann", r"KeyError('shop\\ann')", True),
        ("1042", "Order 1042.", True),
        ("1042", "1042.50", False),
        ("1042.5", 1042.5, True),
        ("1042.50", Decimal("1042.50"), True),
        ("1042.50", "[1042.50]", True),
        (ID.hex, ID, True),
        ("2020-01-02", NOON.date(), True),
        ("12:00", NOON.time(), True),
        ("Ann Lee", ValueError("Ann Lee"), True),
        ("Ann Lee", bytearray(b"\xff Ann Lee"), True),
        ("Ann Lee", r'"\u0041nn Lee"', True),
        ("Ann Lee", {"To Ann Lee": 1}, True),
        ("Ann Lee", {frozenset({"Ann Lee"})}, True),
        ("Ann Lee", SimpleNamespace(name="Ann Lee"), True),
        ("1042", {1042: None}, True),
        ("özil", r"Sent to \u00d6ZIL", True),
        ('Jo "J" Li', r"Sent Jo \\\"J\\\" Li", True),
        ("annlee", "Got {'annlee': 1}", True),
        ("false", "false", False),
        ("erased", {"$unkept": "It was erased."}, False),
        ("pgjobs", {"$file": ["pgjobs/1.json", 1, ""]}, False),
        ("Ann Lee", {"$unkept": "", "to": "Ann Lee"}, True),
    ],
)
def test_a_text_matches_in_any_encoding_but_not_inside_a_number(given, stored, is_match):
    texts = Texts([given])

    texts.search(walk(stored), ("job", 1))

    assert bool(texts.matches) is is_match


def test_an_address_matches_in_the_name_of_a_file():
    extensions = ["csv", "doc", "docx", "eml", "htm", "html", "jpg", "jpeg", "json", "jsonl"]
    extensions += ["log", "pdf", "png", "tar", "txt", "xls", "xlsx", "xml", "zip"]
    texts = Texts(["ann@example.com"])

    for extension in extensions:
        texts.search([f"ann@example.com.{extension}"], ("file", extension))

    assert [extension for _, extension in texts.matches] == extensions


@pytest.mark.parametrize(
    ("start", "is_doubtful"),
    [("mary.", False), ("x+", False), ("o'", False), ("to_mary.", True), ("To mary.", True)],
)
def test_a_longer_address_is_doubtful_unless_it_is_a_whole_value_and_looks_real(
    start, is_doubtful
):
    texts = Texts(["Ann@example.com"])

    texts.search([f"{start}ANN@example.com"], ("job", 1))

    assert bool(texts.find_doubtful()) is is_doubtful
