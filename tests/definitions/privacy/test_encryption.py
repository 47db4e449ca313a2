"""Which values are encrypted, and where a ciphertext is valid."""

from __future__ import annotations

import json

import pytest

from django_pgjobs import Breaker, JobContext, Limit, get_job
from django_pgjobs.definitions.privacy.encryption import (
    decrypt_arguments,
    encrypt_arguments,
    encrypted_names,
    needs_new_key,
    new_key,
)
from django_pgjobs.definitions.privacy.keys import key_problem
from django_pgjobs.exceptions import UndecodablePayload
from django_pgjobs.handler.encryption import (
    CURSOR,
    LOG,
    OUTPUT,
    RESULT,
    should_encrypt_values,
)
from django_pgjobs.handler.steps.values import StepCipher
from tests import factories
from tests.store.rows import select

pytestmark = pytest.mark.quick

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


@pytest.mark.parametrize(
    "options",
    [
        {"group_by": "account", "limits": Limit("payouts", per_day=9, cost="amount")},
        {"unique_by": "amount", "breaker": Breaker("bank", by="account")},
    ],
    ids=["group and cost", "unique key and breaker"],
)
def test_the_arguments_of_keys_stay_readable(declare, options):
    @declare(encrypt=True, **options)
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
        settings.PGJOBS = {"ENCRYPTION_KEYS": keys}
        context.save_cursor(7)

    settings.PGJOBS = {"ENCRYPTION_KEYS": [newest]}
    assert context.cursor == 7


@pytest.mark.parametrize(
    ("default", "option", "names"),
    [
        (True, None, {"iban", "note"}),
        (True, False, set()),
        (True, "iban", {"iban"}),
        (False, None, set()),
        (False, ["iban"], {"iban"}),
    ],
)
def test_the_option_overrides_the_setting(declare, settings, default, option, names):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [KEY], "ENCRYPT": default}

    @declare(encrypt=option)
    def pay(**arguments): ...

    assert encrypted_names(json.loads(pay.prepare(iban="", note="a").row.payload)) == names
    assert should_encrypt_values(pay.name, None) is bool(names)
    assert should_encrypt_values(pay.name, '{"iban": {"$encrypted": ["00000000", "gAAAA"]}}')


def test_one_argument_with_an_old_key_calls_for_a_rotation(settings, ciphertext):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key(), KEY]}
    recent = encrypt_arguments({"note": "a"}, ["note", "omitted"], job_name="pay", tenant_id=1)

    assert not needs_new_key(recent)
    assert needs_new_key(recent | {"iban": ciphertext})


def test_every_key_is_validated():
    assert "--new-key" in key_problem([KEY, "short"])


def test_a_dict_with_other_keys_is_not_taken_for_a_ciphertext(ciphertext):
    assert encrypted_names({"iban": ciphertext | {"other": 1}}) == set()


def test_the_hook_of_a_failure_hook_reads_the_arguments(declare, ciphertext):
    def handler(iban): ...

    hook = None
    for name in ("alert", "refund", "pay"):
        hook = declare(name=name, on_failure=hook)(handler)

    assert decrypt_arguments({"iban": ciphertext}, job_name="alert", tenant_id=1) == {
        "iban": "DE02"
    }


@pytest.mark.parametrize("kind", [CURSOR, LOG, OUTPUT], ids=repr)
def test_a_result_cannot_pass_for_another_kind_of_value(kind):
    assert "cannot be used" in kind.show(1, RESULT.encrypt(1, "DE02"))


def test_the_result_of_a_step_is_bound_to_its_tenant():
    with pytest.raises(UndecodablePayload):
        StepCipher(1, tenant_id=2).read("a", StepCipher(1, tenant_id=1).encrypt("a", "7"))
