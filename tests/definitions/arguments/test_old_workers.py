"""Values that an older worker can't read are stored so that it requeues their job."""

from __future__ import annotations

import json

import pytest

from django_pgjobs.definitions.arguments.encryption import new_key
from django_pgjobs.definitions.arguments.old_workers import guard_payload, unguard_result
from django_pgjobs.definitions.arguments.payloads import encode_payload, encode_value
from django_pgjobs.definitions.steps.values import StepCipher


@pytest.mark.parametrize(
    ("value", "is_guarded"),
    [
        ((), True),
        ({1}, True),
        (frozenset(), True),
        ({1: 2}, True),
        ([1, {"a": 1, "b": ()}], True),
        ("$tuple $typed", False),
        ({"$set": []}, False),
    ],
    ids=repr,
)
def test_only_newer_types_get_a_guard(value, is_guarded):
    plain = encode_payload({"value": value}, max_bytes=999)

    stored = json.loads(guard_payload('{"value": "ciphertext"}', plain))

    assert stored["value"] == "ciphertext"
    assert ("$pgjobs" in stored) is is_guarded


@pytest.mark.parametrize("encrypts", [False, True])
def test_the_result_of_a_step_gets_a_guard(settings, encrypts):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}

    stored = StepCipher(1, 0).encrypt("a", encode_value((7,), "result"), encrypts=encrypts)

    assert json.loads(stored)["$encrypted"][0] == "needs django-pgjobs 0.4"


def test_the_reason_for_a_missing_result_is_not_taken_for_a_guarded_result():
    assert unguard_result({"$unkept": "too large"}) == {"$unkept": "too large"}
    assert unguard_result({"$unkept": [7]}) == [7]
