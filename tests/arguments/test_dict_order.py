"""The entry in meta that restores the order of keys after jsonb has sorted them."""

from __future__ import annotations

import json
from uuid import uuid4

import pytest
from django.db import connection
from hypothesis import given, settings
from hypothesis import strategies as st

from django_pgjobs.arguments.dict_order import (
    describe_key_order,
    meta_with_key_order,
    restore_order,
)
from django_pgjobs.arguments.payloads import decode_payload, encode_payload

PERSON = {"surname": "Doe", "id": 7, "name": "Jo"}

KEYS = st.text('ab$"\\{}é€😀', max_size=3)
VALUES = st.recursive(
    KEYS | st.uuids() | st.timedeltas(),
    lambda values: st.lists(values, max_size=3) | st.dictionaries(KEYS, values, max_size=4),
    max_leaves=10,
)


def payload_of(arguments):
    return encode_payload(arguments, max_bytes=2**20)


@pytest.mark.slow
@pytest.mark.django_db
@settings(max_examples=60, deadline=None)
@given(st.dictionaries(KEYS, VALUES, max_size=3), st.booleans())
def test_any_order_survives_jsonb(arguments, has_kwargs):
    payload = payload_of(arguments)
    with connection.cursor() as cursor:
        cursor.execute("SELECT %s::jsonb::text", [payload])
        (stored,) = cursor.fetchone()

    decoded = decode_payload(stored, key_order=describe_key_order(payload, has_kwargs=has_kwargs))

    assert repr([decoded[name] for name in arguments]) == repr(list(arguments.values()))
    assert not has_kwargs or list(decoded) == list(arguments)


@pytest.mark.parametrize(
    ("arguments", "order"),
    [
        ({"surname": "Doe", "id": uuid4()}, None),
        ({"sorted": {"b": 1, "aa": 2}, "id": 7}, None),
        ({"rows": [PERSON] * 500, "id": 7}, "1,0 2,0,1*500"),
        ({"value": {"$ref": "x", "a": 1}}, "1,0"),
        # jsonb compares lengths in bytes.
        ({"value": {"é": 1, "ab": 2}}, "1,0"),
    ],
)
def test_the_entry_has_only_positions_and_only_if_they_matter(arguments, order):
    assert describe_key_order(payload_of(arguments), has_kwargs=False) == order


def test_a_payload_that_was_never_jsonb_keeps_its_order():
    order = describe_key_order(payload_of(PERSON), has_kwargs=True)

    assert list(restore_order(PERSON, order)) == list(PERSON)


@pytest.mark.parametrize(
    "order", ["", "1,0", "3,0,1,2", "0,0,1", "2,0,-1", "2,0,1 1,0", f"2,0,1*{10**30}", "x", 7, [2]]
)
def test_an_entry_that_does_not_fit_is_ignored(order):
    stored = '{"id": 7, "name": "Jo", "surname": "Doe"}'

    assert json.dumps(decode_payload(stored, key_order=order)) == stored


@pytest.mark.parametrize(
    ("meta", "order", "expected"),
    [
        ({"key_order": "1,0"}, None, None),
        ({"key_order": "1,0", "batch": 3}, None, {"batch": 3}),
        ({"key_order": "1,0", "batch": 3}, "2,0,1", {"key_order": "2,0,1", "batch": 3}),
    ],
)
def test_a_new_entry_replaces_only_the_old_one(meta, order, expected):
    assert meta_with_key_order(meta, order) == expected


def test_the_order_of_every_dict_in_nested_lists_is_restored():
    payload = payload_of({"rows": [[PERSON, PERSON], {"a": 1, "b": PERSON}]})
    shuffled = json.loads(json.dumps(json.loads(payload), sort_keys=True))

    assert (
        payload_of(restore_order(shuffled, describe_key_order(payload, has_kwargs=False)))
        == payload
    )
