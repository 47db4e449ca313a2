"""A replay of an exception whose class has moved, is generated, or is gone."""

from __future__ import annotations

import gc
import json
import sys
from types import ModuleType

import pytest
from django.db.models import F, Value
from django.db.models.functions import Replace

from django_pgjobs import JobContext
from django_pgjobs.handler.steps.failures import encode_exception
from django_pgjobs.models.steps import JobStep
from django_pgjobs.testing import run_jobs

from .stored_errors import rebuild


class Declined(LookupError):
    pass


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("exported", "caught", "replayed_as"),
    [
        ({"Declined": Declined}, Declined, None),
        ({}, LookupError, "builtins.LookupError"),
        ({"Declined": dict}, LookupError, "builtins.LookupError"),
    ],
)
def test_a_class_is_found_through_its_former_module_or_else_replaced(
    declare, monkeypatch, exported, caught, replayed_as
):
    def charge():
        raise Declined

    @declare
    def pay(context: JobContext):
        try:
            context.step("charge", charge)
        except LookupError as error:
            context.receive("card")
            return type(error).__name__

    job = pay.enqueue()
    run_jobs()
    former = ModuleType("bank.errors")
    vars(former).update(exported)
    monkeypatch.setitem(sys.modules, former.__name__, former)
    JobStep.objects.update(error=Replace(F("error"), Value(__name__), Value(former.__name__)))

    job.send("card")
    (run,) = run_jobs()

    assert run.result == caught.__name__
    assert JobStep.objects.get(name="charge").replayed_as == replayed_as


@pytest.mark.slow
def test_a_new_boto3_client_catches_the_replay_of_its_generated_class():
    sessions = pytest.importorskip("botocore.session")

    def new_client():
        keys = {"aws_access_key_id": "unused", "aws_secret_access_key": "unused"}
        return sessions.Session().create_client("s3", "us-east-1", **keys)

    error = new_client().exceptions.NoSuchKey({"Error": {"Code": "NoSuchKey"}}, "GetObject")
    stored = json.loads(json.dumps(encode_exception(error)))
    client = new_client()
    # As a worker does with the clients that modules create.
    gc.freeze()
    try:
        replayed = rebuild(stored)
    finally:
        gc.freeze()

    assert isinstance(replayed, client.exceptions.NoSuchKey)
    assert not isinstance(replayed, client.exceptions.NoSuchBucket)
    assert replayed.response["Error"]["Code"] == "NoSuchKey"
