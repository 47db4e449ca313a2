"""What a clone takes from its original."""

from __future__ import annotations

from decimal import Decimal

import pytest
from django.utils import translation

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.operations import Person
from django_pgjobs.operations.actions.cloning import clone
from django_pgjobs.operations.actions.enqueueing import enqueue_job
from django_pgjobs.operations.actions.erasure import erase
from django_pgjobs.outbox import publish
from tests import factories
from tests.app.jobs import echo, noop, pay

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


def row_of(job):
    return ActiveJob.objects.get(pk=job.id)


@pytest.fixture
def book(declare):
    @declare(group_by="account")
    def book(account: int) -> None: ...

    return book


@pytest.mark.parametrize("is_finished", [False, True])
def test_a_clone_has_the_options_of_the_original_but_not_its_key_or_expiry(is_finished):
    kept = noop.using(
        tenant=7, queue="mail", priority=5, group="a", tags=["b"], meta={"fee": Decimal("1.5")}
    )
    job = kept.using(unique_key="c", expires="1d").enqueue()
    meta = row_of(job).meta
    if is_finished:
        job.cancel()

    copy = row_of(clone(None, job.id))

    assert (copy.tenant_id, copy.queue_name, copy.priority, copy.group_key) == (7, "mail", 5, "a")
    assert (copy.meta["tags"], copy.meta["data"]) == (["b"], meta["data"])
    assert (copy.idempotency_key, copy.expires_at) == (None, None)


def test_group_by_applies_to_the_new_arguments(book):
    copy = clone(None, book.enqueue(7).id, {"account": 8})

    assert row_of(copy).group_key == row_of(book.enqueue(8)).group_key


def test_the_maximum_age_of_an_event_starts_again(settings):
    target = {"BACKEND": "tests.outbox.targets.Shelf", "MAX_EVENT_AGE": 60}
    settings.PGJOBS = {"OUTBOX": {"customers": target}}

    copy = row_of(clone(None, publish("placed", {}, to="customers").id))

    assert (copy.expires_at - copy.created_at).total_seconds() == 60


def test_an_erased_job_is_cloned_only_with_new_arguments(book):
    job = book.enqueue(7)
    erase(None, Person(arguments={"account": 7}))

    with pytest.raises(OperationError, match=rf"{job.id}\b.*erased"):
        clone(None, job.id)
    assert row_of(clone(None, job.id, {"account": 8})).payload == {"account": 8}


def test_empty_arguments_replace_the_original_ones():
    job = echo.enqueue(1)

    assert row_of(clone(None, job.id, {})).payload == {}
    assert AuditEntry.objects.get().details["of"] == job.id


def test_a_duplicate_is_not_logged_as_a_clone(declare):
    @declare(unique_by=())
    def rebuild() -> None: ...

    assert not clone(None, rebuild.enqueue().id).created
    assert not AuditEntry.objects.exists()


def test_an_unknown_job_or_argument_is_an_error():
    with pytest.raises(OperationError, match=str(2**62)):
        clone(None, 2**62)
    with pytest.raises(OperationError, match="typo"):
        clone(None, noop.enqueue().id, {"typo": 1})


def test_a_job_is_not_cloned_without_its_encryption_key(settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    job = pay.enqueue(1, iban="AT61")
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}

    with pytest.raises(OperationError, match="key"):
        clone(None, job.id)


def test_old_arguments_are_upcast(declare):
    @declare(payload_version=2, upcast=lambda old, version: {"number": old["n"]})
    def count(number: int) -> None: ...

    job = factories.cancelled_job(job_name=count.name, payload={"n": 3})

    assert row_of(clone(None, job.id)).payload == {"number": 3}


def test_a_job_does_not_get_the_language_of_the_operator(settings):
    settings.PGJOBS = {"KEEP_LANGUAGE": True}
    job = factories.cancelled_job(meta={"language": "fr"})

    with translation.override("de"):
        copy, new = row_of(clone(None, job.id)), row_of(enqueue_job(None, noop, {}))

    assert copy.meta["language"] == "fr"
    assert "language" not in (new.meta or {})
