"""What the record of a step's exception keeps, and what it leaves out."""

from __future__ import annotations

import json
from operator import itemgetter
from types import SimpleNamespace

import pytest
from django.contrib.auth.models import User
from django.core.exceptions import ValidationError

from django_pgjobs.exceptions import StepError
from django_pgjobs.handler.steps.failures import encode_exception

from .stored_errors import rebuild


def replayed(error, **options):
    return rebuild(json.loads(json.dumps(encode_exception(error, **options))))


@pytest.mark.parametrize(
    "value", [(1,), {1}, frozenset({1}), {1: [b"a"]}, "é".encode(), KeyError(0)], ids=repr
)
def test_an_argument_keeps_its_type(value):
    assert repr(replayed(ValueError(0, value)).args) == repr((0, value))


def test_a_group_keeps_its_members():
    group = ExceptionGroup("both", [ValueError(1), KeyError(2)])

    assert repr(replayed(group).exceptions) == repr(group.exceptions)


def test_a_falsy_built_in_attribute_is_kept():
    assert replayed(OSError(0, "")).errno == 0


def test_five_causes_are_kept():
    error = ValueError()
    error.__cause__ = error

    chain = [replayed(error)]
    while cause := chain[-1].__cause__:
        chain.append(cause)

    assert len(chain) == 6


def test_a_custom_allocator_is_not_called():
    class Refused(Exception):
        def __new__(cls, *, code):
            return super().__new__(cls)

        def __init__(self, *, code):
            self.code = code

    assert replayed(Refused(code=7)).code == 7


def test_the_messages_of_each_field_survive_without_room_for_details():
    error = ValidationError({"name": ["short", "taken"], "age": "low"})

    assert replayed(error, room=0).message_dict == error.message_dict
    assert encode_exception(error, room=0)["is_partial"]


def test_all_details_share_the_room():
    error = ValueError()
    error.first = error.second = b"x" * 6000

    assert len(json.dumps(encode_exception(error, room=10_000))) < 10_000


def test_a_secret_in_the_details_is_left_out():
    error = ValueError()
    error.request = {"password": "hunter2", "body": b""}

    assert "hunter2" not in json.dumps(encode_exception(error))


def test_a_row_keeps_its_database_and_its_numbers():
    user = User(pk=0, is_staff=True)
    user._state.db = "other"

    (row,) = replayed(ValueError(user)).args

    assert (row, row._state.db, row.is_staff) == (user, "other", True)


@pytest.mark.parametrize("use", [bool, len, iter, hash, itemgetter(0), lambda part: part == 1])
def test_any_use_of_an_unrecorded_part_fails(use):
    (part,) = replayed(ValueError(SimpleNamespace())).args

    with pytest.raises(StepError):
        use(part)


def test_a_response_loses_only_its_credentials():
    response = pytest.importorskip("requests").Response()
    private = ["Authorization", "X-Secret", "Session-Id", "X-Token", "X-Api-Key"]
    response.headers.update(dict.fromkeys(private, "hunter2"))
    response.headers.update({"X-Echo": "sk_live_hunter2", "X-Tokens-Left": "7"})
    response.url, response.encoding = "https://ada:hunter2@bank.example/pay#hunter2", "latin-1"

    (again,) = replayed(ValueError(response)).args

    assert "hunter2" not in str(again.headers)
    assert again.headers["X-Tokens-Left"] == "7"
    assert (again.url, again.encoding) == ("https://bank.example/pay", "latin-1")
