"""The SQL function pgjobs_key builds the same keys as Python."""

from __future__ import annotations

import json
from uuid import UUID

import pytest
from django.db import DataError, connection

pytestmark = pytest.mark.django_db

VALUES = [
    *(0, 7, -7, 10**30, True, False, None, UUID(int=0xABC)),
    *("0", "7", "007", "-7", "7.0", "7\n", " 7", "\u0667", "9" * 19, "9" * 20),
    *("", "abc", "null", "true", "a,b", "Zoë 😀", "\"'\\/\b\f\n\r\t\x01\x1f\x7f\u2028"),
    # Around the lengths at which the whole key, and then the values, are hashed.
    *("x" * length for length in range(180, 202)),
    *("é" * length for length in range(90, 102)),
]


def key_in_sql(arguments, names):
    with connection.cursor() as cursor:
        cursor.execute("SELECT pgjobs_key(%s::jsonb, VARIADIC %s::text[])", [arguments, names])
        return cursor.fetchone()[0]


@pytest.mark.parametrize("names", [["code"], ["shop", "code"], ["code", "shop", "absent"]])
def test_it_builds_the_keys_of_python(declare, names):
    @declare(unique_by=names, group_by=names)
    def redeem(**arguments): ...

    for value in VALUES:
        row = redeem.prepare(shop=7, code=value).row
        for arguments in {json.dumps({"shop": 7, "code": value}, default=str), row.payload}:
            assert key_in_sql(arguments, names) == row.idempotency_key == row.group_key, value


@pytest.mark.parametrize("value", [7.0, 1.5, [1, 2], {"a": 1}, {"$decimal": "7"}])
def test_a_value_that_python_may_write_differently_is_rejected(value):
    with pytest.raises(DataError, match="'code'"):
        key_in_sql(json.dumps({"code": value}), ["code"])


@pytest.mark.parametrize(
    ("arguments", "names"),
    [(None, ["a"]), ("[]", ["a"]), ("{}", []), ("{}", None), ("{}", [None])],
)
def test_it_needs_an_object_and_names(arguments, names):
    with pytest.raises(DataError, match="pgjobs_key takes"):
        key_in_sql(arguments, names)
