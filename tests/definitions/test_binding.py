"""Enqueues that skip ``Signature.bind`` accept and reject the same arguments."""

from __future__ import annotations

import json

import pytest

from django_pgjobs.exceptions import InvalidPayload


def plain(context, a, b=0): ...


def keyword_only(a, *, b=0): ...


def open_ended(a, **b): ...


@pytest.mark.parametrize(
    ("handler", "args", "stored"),
    [
        (plain, (1, 2), {"a": 1, "b": 2}),
        (plain, (1,), {"a": 1}),
        (keyword_only, (1,), {"a": 1}),
        (open_ended, (1,), {"a": 1}),
    ],
)
def test_positional_arguments_are_stored_by_name(declare, handler, args, stored):
    assert json.loads(declare(handler).prepare(*args).row.payload) == stored


@pytest.mark.parametrize(
    ("handler", "args", "kwargs"),
    [
        (plain, (), {}),
        (plain, (1, 2, 3), {}),
        (plain, (1, 2), {"b": 3}),
        (keyword_only, (1, 2), {}),
        (open_ended, (1, 2), {}),
    ],
)
def test_arguments_that_do_not_match_are_rejected(declare, handler, args, kwargs):
    with pytest.raises(InvalidPayload):
        declare(handler).prepare(*args, **kwargs)
