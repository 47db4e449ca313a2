"""The log of an attempt keeps its newest entries."""

from __future__ import annotations

from django_pgjobs.handler.logs import MAX_CHARACTERS, MAX_ENTRIES, AttemptLog


def kept(*entries):
    log = AttemptLog("all")
    for entry in entries:
        log.add(entry)
    return log.text(has_failed=False).splitlines()


def test_the_number_of_entries_is_limited():
    entries = [str(number) for number in range(MAX_ENTRIES + 2)]

    assert kept(*entries) == ["… 2 earlier …", *entries[2:]]


def test_the_total_length_is_limited():
    half = "x" * (MAX_CHARACTERS // 2)

    assert kept("first", half, half) == ["… 1 earlier …", half, half]


def test_a_nul_character_is_escaped():
    assert kept("a\x00") == ["a\\x00"]


def test_a_long_entry_displaces_as_many_as_necessary():
    assert kept("a", "b", "x" * MAX_CHARACTERS) == ["… 2 earlier …", "x" * MAX_CHARACTERS]
