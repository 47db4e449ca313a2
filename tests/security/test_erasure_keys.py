"""An erasure by tag or argument removes the person's keys of limits and circuit breakers."""

from __future__ import annotations

import pytest

from django_pgjobs import Breaker, Limit, models
from django_pgjobs.models.internal import LimitOverride, LimitUse
from django_pgjobs.operations import Person, change_limit, erase
from django_pgjobs.operations.access.actors import SystemActor
from django_pgjobs.operations.actions import erasure
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db

ANN = "ann@example.com"
BOB = "bob@example.com"


@pytest.fixture
def notify(declare):
    limits = [Limit("person", per_day=5, by="email"), Limit("vendor", per_day=5, by="vendor")]

    @declare(limits=limits, breaker=Breaker("inbox", by="email", minimum=1), max_attempts=1)
    def notify(email, vendor=1, *, fails=False):
        if fails:
            raise OSError

    return notify


def stored():
    columns = [(LimitUse, "gate"), (LimitOverride, "gate"), (models.Breaker, "name")]
    columns.append((models.AuditEntry, "subject"))
    return {name for model, key in columns for name in model.objects.values_list(key, flat=True)}


def keys_with(text):
    return {name for name in stored() if text in name}


@pytest.mark.parametrize(
    "person", [Person(tag=ANN), Person(arguments={"email": ANN})], ids=["tag", "argument"]
)
def test_the_persons_keys_go_and_shared_ones_stay(notify, person):
    for email in (ANN, BOB):
        notify.using(tags=[email]).enqueue(email, vendor=7, fails=True)
    run_jobs(raise_errors=False)
    change_limit("vendor", key=7, per_period=9)
    assert keys_with(ANN) == {f'limit person/"{ANN}"', f'inbox/"{ANN}"'}
    others = stored() - keys_with(ANN)

    done = erase(person)

    assert (done.jobs, done.uncertain_records) == (1, [])
    assert stored() - {""} == others


@pytest.mark.parametrize("name", ["email", "to"])
def test_an_override_with_the_address_goes_even_without_a_job(notify, name):
    for email in (ANN, f"jo{ANN}"):
        change_limit("person", key=email, per_period=9)

    done = erase(Person(arguments={name: ANN.upper()}))

    assert done.entries == 1
    assert keys_with(ANN) == {f'limit person/"jo{ANN}"', f'person/"jo{ANN}"'}


def test_an_id_matches_only_under_its_own_name(notify):
    change_limit("vendor", key=7, per_period=9)

    erase(Person(arguments={"customer": "7"}))
    assert LimitOverride.objects.exists()

    erase(Person(arguments={"vendor": "7"}))
    assert not LimitOverride.objects.exists()


def test_a_configured_key_that_only_the_persons_jobs_have_is_listed(notify):
    notify.using(tags=["ann"]).enqueue(ANN)
    run_jobs()
    change_limit("person", key=ANN, per_period=9)
    change_limit("vendor", key=1, per_period=9)
    before = stored()

    assert erasure.preview(Person(tag="ann"), Person(text=ANN)).uncertain_records == []
    assert erasure.preview(Person(tag="ann")).uncertain_records == ["a key of 'person'"]
    assert erase(Person(tag="ann")).uncertain_records == ["a key of 'person'"]
    assert stored() >= before


def test_a_limited_operator_erases_no_key(notify):
    change_limit("person", key=ANN, per_period=9)

    erasure.erase(
        SystemActor(name="anna", tenants=frozenset({7})), Person(arguments={"email": ANN})
    )

    assert LimitOverride.objects.exists()
