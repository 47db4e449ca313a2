"""Which values are encrypted, and where a ciphertext is valid."""

from __future__ import annotations

import json

import pytest

from django_pgjobs import JobContext, Limit, get_job
from django_pgjobs.definitions.arguments.encryption import (
    decrypt_arguments,
    encrypt_arguments,
    encrypted_names,
    new_key,
)
from django_pgjobs.exceptions import UndecodablePayload
from tests import factories
from tests.store.rows import select

KEY = new_key()


@pytest.fixture(autouse=True)
def key(settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [KEY]}


@pytest.fixture
def ciphertext():
    return encrypt_arguments({"iban": "DE02"}, ["iban"], job_name="pay", tenant_id=1)["iban"]


@pytest.mark.parametrize(
    ("job", "tenant", "name"), [("refund", 1, "iban"), ("pay", 2, "iban"), ("pay", 1, "note")]
)
def test_a_ciphertext_is_bound_to_its_job_tenant_and_argument(ciphertext, job, tenant, name):
    with pytest.raises(UndecodablePayload, match="'iban'"):
        decrypt_arguments({name: ciphertext}, job_name=job, tenant_id=tenant)


def test_a_damaged_ciphertext_is_undecodable(ciphertext):
    key_id, token = ciphertext["$encrypted"]

    with pytest.raises(UndecodablePayload, match="'iban'"):
        decrypt_arguments(
            {"iban": {"$encrypted": [key_id, token[:-8]]}}, job_name="pay", tenant_id=1
        )


def test_the_arguments_of_a_group_and_of_a_cost_stay_readable(declare):
    @declare(encrypt=True, group_by="account", limits=Limit("payouts", per_day=9, cost="amount"))
    def pay(account, amount, iban): ...

    assert encrypted_names(json.loads(pay.prepare(1, 2, "DE02").row.payload)) == {"iban"}


def test_a_message_to_an_unknown_job_is_encrypted(db):
    get_job(factories.pending_job(job_name="elsewhere").id).send("iban", "DE02")

    (payload,) = select("payload", "pgjobs_messages")
    assert list(json.loads(payload)) == ["$encrypted"]


def test_an_unchanged_cursor_is_saved_with_the_newest_key(db, settings):
    row, newest = factories.running_job(), new_key()
    context = JobContext(id=row.id, name="tests.pay", _fence_token=row.fence_token)

    for keys in ([KEY], [newest, KEY]):
        settings.PGJOBS = {"ENCRYPTION_KEYS": keys, "ENCRYPT_RESULTS": True}
        context.save_cursor(7)

    settings.PGJOBS = {"ENCRYPTION_KEYS": [newest]}
    assert context.cursor == 7
