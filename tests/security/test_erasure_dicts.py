"""An erasure by argument searches plain dicts, and leaves the jobs of several people."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.operations import Person, erase
from django_pgjobs.operations.actions import erasure
from django_pgjobs.operations.privacy.spellings import Spellings
from django_pgjobs.operations.privacy.task_formats import Message
from django_pgjobs.operations.privacy.task_search import TaskSearch
from django_pgjobs.operations.privacy.texts import Texts
from django_pgjobs.testing import run_jobs
from tests.backend.shop_tasks import ship

pytestmark = pytest.mark.django_db

CUSTOMER = Person(arguments={"customer_id": 42})
ROWS = [{"customer_id": 42}, {"customer_id": 43}]


@pytest.fixture(params=[False, True], ids=["plain", "encrypted"])
def sync(request, settings, declare):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": request.param}

    @declare
    def sync(data, customer_id=None): ...

    return sync


def test_a_key_matches_at_any_depth(sync):
    theirs = [
        {"customer_id": 42, "phone": "2025550143"},
        {"order": {"lines": [{"customerId": "42"}, {"customer_id": None}]}},
        ({"customer_id": 42},),
        {"customer_id": 42, 7: "seven"},
    ]
    for data in [*theirs, {"customer_id": 420, "product_id": 42}, ["customer_id", 42]]:
        sync.enqueue(data)

    done = erase(CUSTOMER)

    assert (done.jobs, done.uncertain) == (len(theirs), [])


def test_a_job_with_other_customers_too_is_only_reported(sync):
    jobs = [sync.enqueue(ROWS), sync.enqueue({"referrer": {"customer_id": 42}}, customer_id=43)]

    done = erase(CUSTOMER)

    assert (done.jobs, done.uncertain) == (0, [f"job {job.id}" for job in jobs])


def test_a_job_is_erased_together_with_all_of_its_customers(sync):
    sync.enqueue(ROWS)

    assert erasure.erase(None, CUSTOMER, Person(arguments={"customer_id": 43})).jobs == 1


def test_the_id_in_a_dict_is_doubtful(sync):
    job = sync.enqueue({"id": 42})

    done = erase(Person(arguments={"id": 42}))

    assert (done.jobs, done.uncertain) == (0, [f"job {job.id}"])


def test_a_returned_dict_is_searched(declare):
    @declare
    def read(rows):
        return ROWS[:rows]

    read.enqueue(1)
    report = read.enqueue(2)
    run_jobs()

    done = erase(CUSTOMER)

    assert (done.jobs, done.uncertain) == (1, [f"job {report.id}"])


def test_a_dict_of_a_django_task_is_searched():
    ship.enqueue({"customer_id": 42})
    ship.enqueue({"customer_id": 43})

    assert erase(CUSTOMER).jobs == 1


@pytest.mark.parametrize(
    ("body", "is_match", "is_doubtful"),
    [
        (([ROWS[0]], {}, {}), True, False),
        (([], {"contact": ROWS[0]}, {}), True, False),
        (([ROWS], {}, {}), False, True),
        (([], {}, {"chain": [{"task": "next", "kwargs": {}, "options": ROWS[0]}]}), False, False),
    ],
)
def test_the_dicts_of_a_celery_task_are_searched(body, is_match, is_doubtful):
    search = TaskSearch([("customer_id", Spellings(42))], Texts([]))

    assert (
        search.is_in_message(Message(headers={"task": "sync"}, body=body), ("job", 1)) is is_match
    )
    assert bool(search.doubtful) is is_doubtful
