"""Which spellings of an argument or a text an erasure takes for the same person."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from uuid import UUID

import pytest

from django_pgjobs.administration.privacy.spellings import Spellings, spell_uuids
from django_pgjobs.administration.privacy.texts import Texts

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
    ],
    ids=repr,
)
def test_an_argument_matches_in_another_spelling(given, stored):
    assert Spellings(given).is_spelled_by(stored)


@pytest.mark.parametrize(
    ("given", "stored"), [("aBc", "abc"), (1, True), ("0815", 815), ("1,234,567", 1234567)]
)
def test_an_argument_that_may_be_another_id_does_not_match(given, stored):
    assert not Spellings(given).matches(stored)


def test_a_uuid_is_spelled_in_both_cases_with_and_without_hyphens():
    spellings = (str(ID), str(ID).upper(), ID.hex, ID.hex.upper())

    assert spell_uuids(f"user:{ID}") == {f"user:{one}" for one in spellings}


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
    ],
)
def test_a_text_matches_in_any_encoding_but_not_inside_a_number(given, stored, is_match):
    texts = Texts([given])

    texts.search([stored], ("job", 1))

    assert bool(texts.matches) is is_match
