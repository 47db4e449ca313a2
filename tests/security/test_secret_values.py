"""The secret guard finds passwords and keys, and leaves ordinary arguments alone."""

from __future__ import annotations

import json

import pytest

from django_pgjobs.arguments.secret_values import find_secret
from django_pgjobs.exceptions import InvalidPayload
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from tests.app.jobs import collect

SECRETS = [
    {"password": "x"},
    {"smtp_password": "x"},
    {"PASSWORD": "x"},
    {"userPassword": "x"},
    {"db_passwd": "x"},
    {"passphrase": "x y"},
    {"secret": "x"},
    {"clientSecret": "x"},
    {"api_key": "x"},
    {"api-key": "x"},
    {"apiKey": "x"},
    {"stripe_secret_key": "x"},
    {"aws_secret_access_key": "x"},
    {"private_key": "x"},
    {"credentials": "user:x"},
    {"token": "x"},
    {"access_token": "x"},
    {"accessToken": "x"},
    {"request": {"headers": {"Authorization": "x"}}},
    {"headers": ["Bearer abcdefghijklmnop"]},
    {"value": "sk_live_x"},
    {"value": "AKIAIOSFODNN7EXAMPLE"},
    {"value": f"ghp_{'x' * 36}"},
    {"value": "xoxb-1"},
    {"values": ["eu", "sk_live_x"]},
    {"values": [1, "sk_live_x"]},
    {"TOKEN": "x"},
    {"headers": {"X-Vault-Token": "x"}},
    {"smtpServerPassword": "x"},
    {"source": "postgres://shop:x@db.example/shop"},
    {"value": "-----BEGIN RSA PRIVATE KEY-----"},
    {"value": "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxIn0.x"},
]
HARMLESS = [
    {"user_id": 7},
    {"email": "jane@example.com"},
    {"secretary": "Jane"},
    {"secret_santa": "Jane"},
    {"password_reset_url": "/reset/"},
    {"password": ""},
    {"password": None},
    {"note": "the password has changed"},
    {"tokens": 12},
    {"token": 12},
    {"max_tokens": "12"},
    {"tokenizer": "words"},
    {"credential_ref": "stripe"},
    {"keyword": "secret"},
    {"key": "orders/7"},
    {"sku": "sk-12"},
    {"url": "https://shop.example:8443/@jane"},
    {"url": "https://shop.example:8443?to=jane@example.com"},
    {"plan": "Basic plan"},
    {"hash": "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"},
]


def found(arguments):
    return find_secret(json.dumps(arguments, separators=(",", ":")))


def test_secrets_are_distinguished_from_other_arguments():
    assert [one for one in SECRETS if found(one) != next(iter(one))] == []
    assert [one for one in HARMLESS if found(one)] == []


def test_a_secret_causes_one_warning_or_is_rejected_or_allowed(db, settings, caplog, declare):
    @declare(encrypt=False)
    def readable(note, credentials): ...

    for _ in range(2):
        readable.enqueue(note=1, credentials="canary")
    (warning,) = caplog.messages
    assert "'credentials'" in warning
    assert readable.name in warning

    settings.PGJOBS = {"SECRETS": "allow"}
    collect.enqueue(token="canary")
    settings.PGJOBS = {"SECRETS": "refuse"}
    with pytest.raises(InvalidPayload) as refused:
        collect.enqueue(login={"password": "canary"})

    assert refused.value.argument == "login"
    assert "canary" not in warning + str(refused.value)
    assert len(caplog.messages) == 1
    assert ActiveJob.objects.count() == 3


def test_the_meta_of_a_job_is_searched_too(db, settings):
    settings.PGJOBS = {"SECRETS": "refuse"}

    with pytest.raises(InvalidPayload, match=r"meta.*'headers'.*tests\.collect"):
        collect.using(meta={"headers": {"Authorization": "canary"}}).enqueue()


def test_a_secret_passed_by_name_is_resolved_when_the_job_runs(db, settings, declare):
    @declare
    def charge(account: str) -> bool:
        return settings.STRIPE_KEYS[account] == "sk_live_new"

    settings.PGJOBS = {"SECRETS": "refuse"}
    settings.STRIPE_KEYS = {"eu": "sk_live_old"}
    charge.enqueue(account="eu")
    settings.STRIPE_KEYS = {"eu": "sk_live_new"}

    assert [run.result for run in run_jobs()] == [True]
