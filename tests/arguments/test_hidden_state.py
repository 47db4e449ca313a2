"""Attributes that an object's constructor sets, which its data doesn't show."""

from __future__ import annotations

from dataclasses import dataclass, field
from threading import Lock
from uuid import uuid4

import pytest

from django_pgjobs import operations
from django_pgjobs.admin.jobs.clone_form import CloneForm
from django_pgjobs.definitions.privacy import encryption
from django_pgjobs.exceptions import InvalidPayload
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import Person
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db


@dataclass
class Account:
    number: int

    def __post_init__(self):
        self._login = "of-the-web"
        self.client = None
        self.is_connected = False


@dataclass
class Payment:
    number: int

    def __post_init__(self):
        self.key = uuid4().hex


@dataclass
class ComparedPayment(Payment):
    key: str = field(init=False)


def test_half_of_a_connection_is_refused(annotated):
    account = Account(1)
    account.client = Lock()
    account.is_connected = True

    with pytest.raises(InvalidPayload, match=r"value\.client"):
        annotated(Account).enqueue(account)


@pytest.mark.parametrize("kind", [Payment, ComparedPayment])
def test_a_generated_key_arrives_in_every_attempt(annotated, seen, kind):
    payment = kind(1)
    annotated(kind, failures=1, backoff=0).enqueue(payment)
    run_jobs(raise_errors=False)
    run_jobs()

    assert [got.key for got in seen] == [payment.key, payment.key]


def clone_form(number):
    return CloneForm(ActiveJob.objects.get(), {"arg-value": f'{{"number": {number}}}'})


def test_an_edited_clone_never_shares_a_generated_key(annotated):
    annotated(Payment).enqueue(Payment(1))
    form = clone_form(2)

    assert not form.is_valid()
    assert "generated key" in str(form.errors)


@pytest.mark.parametrize(("value", "number"), [(Payment(1), 1), (Account(1), 2)])
def test_other_clones_keep_their_state(annotated, seen, value, number):
    job = annotated(type(value)).enqueue(value)
    form = clone_form(number)
    assert not form.errors
    operations.clone(job.id, arguments=form.cleaned_data["arguments"])
    run_jobs()

    assert vars(seen[1]) == vars(value) | {"number": number}


@pytest.mark.parametrize(("step", "pages"), [(1, [1, 2, 3]), (0, [1])])
def test_a_changed_attribute_makes_a_next_run(declare, seen, step, pages):
    @declare(unique_by=[])
    def read(account: Account):
        seen.append(account.page)
        account.page += step
        if len(seen) < 3:
            read.enqueue(account)

    first = Account(1)
    first.page = 1
    read.enqueue(first)
    run_jobs()

    assert seen == pages


@pytest.mark.parametrize("option", ["redact", "encrypt"])
def test_privacy_covers_attributes(annotated, settings, admin_client, option):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [encryption.new_key()]}
    pay = annotated(Payment, **{option: ["value"]})
    payment = Payment(1)
    payment.customer = "canary"
    job = pay.enqueue(payment)
    other = pay.enqueue(Payment(1))

    assert ("canary" in str(ActiveJob.objects.get(id=job.id).payload)) is (option == "redact")
    assert "canary" not in admin_client.get(url("activejob", "change", job.id)).text
    operations.erase(Person(arguments={"customer": "canary"}))
    assert ActiveJob.objects.get().id == other.id


@dataclass
class Record:
    values: dict

    def __getattr__(self, name):
        return self.values[name]


def test_a_class_that_looks_up_unknown_attributes(annotated, seen):
    annotated(Record).enqueue(Record({"total": 1}))
    run_jobs()

    assert seen[0].total == 1


@dataclass
class Route:
    stops: int

    def __post_init__(self):
        self.path = None
        for stop in range(self.stops):
            self.path = [stop, self.path]


def test_an_attribute_that_is_too_deep_to_compare_is_refused(annotated):
    with pytest.raises(InvalidPayload):
        annotated(Route).enqueue(Route(2000))
