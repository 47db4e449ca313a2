"""A handler that saves its row runs once, unless the save has really changed something."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.db.models import F, Manager

from django_pgjobs import JobContext, Snooze, enqueue_many, operations
from django_pgjobs.exceptions import LeaseLost, StorageUnavailable
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.producer.keys import callers
from django_pgjobs.store.maintenance.upkeep import reap_leases
from django_pgjobs.testing import advance, run_jobs

pytestmark = pytest.mark.usefixtures("db")

BERLIN = ZoneInfo("Europe/Berlin")
DAY = timedelta(days=1)
DUE = datetime(2020, 6, 1, 12, 0, 0, 123457, UTC)
LOCAL = DUE.astimezone(BERLIN)
REPEATED_HOUR = datetime(2020, 10, 25, 2, 30, tzinfo=BERLIN)
UID = UUID(int=10)


class Rows(Manager):
    """An ORM method that enqueues, as a receiver of ``post_save`` would."""

    def create(self, request, *arguments):
        request.enqueue(*arguments)


@dataclass
class Offer:
    price: Decimal
    starts_at: datetime


def drain():
    """Run all jobs, redrive a dead one, and return how many have completed."""
    for _ in range(5):
        with suppress(LeaseLost):
            run_jobs(raise_errors=False)
        for dead in CompletedJob.objects.filter(status="dead", generation=0):
            operations.redrive([dead.pk])
        if not ActiveJob.objects.exists():
            return CompletedJob.objects.filter(status="completed").count()
        advance("1h")
    pytest.fail("The job is in an endless loop.")


def lose_lease(context):
    ActiveJob.objects.update(lease_expires=F("lease_expires") - DAY)
    reap_leases(connection, limit=1, backoff_base=DAY / 48, backoff_cap=DAY / 48)
    raise ConnectionError


def raising(error):
    def disturb(context):
        raise error

    return disturb


#: What happens in a job's first attempts.
DISTURBANCES = {
    "retry": raising(ConnectionError),
    "snooze": raising(Snooze(60)),
    "sleep": lambda context: context.sleep("rest", "5 minutes"),
    "requeue": raising(StorageUnavailable("The storage is down.")),
    "lost lease": lose_lease,
    "redrive": raising(ValueError),
}


@pytest.fixture
def reminder(declare):
    """Return a function that declares a job, whose saves pass ``times`` and then the last one."""

    def make(*times, disturb=None):
        remaining = list(times)

        @declare(unique_by=[], retry_on=[ConnectionError], max_attempts=5)
        def remind(context: JobContext):
            is_first = not CompletedJob.objects.exists()
            if disturb and is_first and context.claims <= 2 - (disturb is DISTURBANCES["redrive"]):
                disturb(context)
            at = remaining.pop(0) if len(remaining) > 1 else remaining[0]
            Rows().create(remind.using(replace=True, at=at))

        return remind

    return make


def as_from_an_older_release():
    with connection.cursor() as cursor:
        cursor.execute("UPDATE jobs_active SET meta = nullif(meta - 'reruns', '{}')")


class TestTimes:
    @pytest.mark.parametrize("disturbance", DISTURBANCES)
    @pytest.mark.parametrize("is_old", [False, True])
    def test_a_disturbed_reminder_is_sent_once(self, reminder, disturbance, is_old):
        reminder(DUE, disturb=DISTURBANCES[disturbance]).using(at=LOCAL).enqueue()
        if is_old:
            as_from_an_older_release()

        assert drain() == 1

    @pytest.mark.parametrize("is_old", [False, True])
    def test_an_operator_can_postpone_it(self, reminder, is_old):
        job = reminder(DUE).using(at=DUE).enqueue()
        if is_old:
            as_from_an_older_release()
        for delay in ("5 minutes", "10 minutes"):
            operations.reschedule([job.id], delay=delay)

        assert drain() == 1

    def test_a_debounced_job_from_an_older_release_can_be_postponed(self, declare):
        @declare(unique_by=[], debounce=5)
        def remind():
            Rows().create(remind.using(at=DUE))

        job = remind.using(at=DUE).enqueue()
        as_from_an_older_release()
        operations.reschedule([job.id], delay=60)

        assert drain() == 1

    def test_an_older_worker_can_retry_it(self, reminder):
        reminder(DUE).using(at=DUE).enqueue()
        ActiveJob.objects.update(claims=1, scheduled_at=DUE + DAY)

        assert drain() == 1

    @pytest.mark.parametrize("options", [{}, {"delay": 60}])
    @pytest.mark.parametrize("streak", [None, {"count": 1, "at": DUE.timestamp()}])
    def test_a_replace_without_a_time_keeps_it(self, reminder, options, streak):
        remind = reminder(DUE)
        job = remind.using(at=DUE).enqueue()
        if streak:
            ActiveJob.objects.update(meta={"reruns": streak})
        operations.reschedule([job.id], delay=60)
        remind.using(replace=True, **options).enqueue()

        assert drain() == 1

    @pytest.mark.parametrize("is_bulk", [False, True])
    def test_the_last_time_counts(self, reminder, is_bulk):
        remind = reminder(DUE, disturb=DISTURBANCES["retry"])
        jobs = [remind.using(replace=True, at=at).prepare() for at in (DUE - DAY, DUE)]
        for call in [jobs] if is_bulk else [jobs[:1], jobs[1:]]:
            enqueue_many(call)

        assert drain() == 1

    @pytest.mark.parametrize("disturbance", [None, "retry", "redrive"])
    @pytest.mark.parametrize("first", [None, DUE - DAY, DUE + 7 * DAY])
    def test_an_overdue_schedule_catches_up_from_any_other_time(
        self, reminder, disturbance, first
    ):
        tick = reminder(DUE, DUE + DAY, disturb=DISTURBANCES.get(disturbance))
        tick.using(at=first).enqueue()

        assert drain() == 3

    @pytest.mark.parametrize("options", [{"at": DUE}, {"unique_key": "a"}])
    def test_other_jobs_store_no_time(self, declare, options):
        @declare
        def send():
            raise ConnectionError

        send.using(**options).enqueue()
        for _ in range(2):
            run_jobs(raise_errors=False)
            advance("1h")

        assert "reruns" not in (ActiveJob.objects.get().meta or {})


RESPELLED = [
    (LOCAL, DUE),
    (REPEATED_HOUR, REPEATED_HOUR.astimezone(UTC)),
    (Decimal("19.9"), Decimal("19.90")),
    (Decimal("12345678901234567.1"), Decimal("12345678901234567.10")),
    (19.9, Decimal("19.90")),
    ("19.9", Decimal("19.90")),
    ("19.90", 19.9),
    ("7", 7),
    (8, "8"),
    (UID.hex, UID),
    (LOCAL.isoformat(), DUE),
    ("2020-06-01", date(2020, 6, 1)),
    ("12:00", time(12)),
    ("1 00:00:00", DAY),
    ([{"price": Decimal("1.5"), "at": [LOCAL]}], [{"at": [DUE], "price": Decimal("1.50")}]),
    ({2: (1, 2), 10: None}, {"10": None, "2": [1, 2]}),
    ({"7", "10"}, {7, 10}),
    ({Decimal("1E+2"), Decimal(11)}, {Decimal(100), Decimal(11)}),
]

CHANGED = [
    (DUE, DUE + timedelta(microseconds=1)),
    (DUE, DUE.replace(tzinfo=BERLIN)),
    (REPEATED_HOUR, REPEATED_HOUR.replace(fold=1)),
    (Decimal("12345678901234567.1"), Decimal("12345678901234567.2")),
    ("1.1", "1.10"),
    ("007", "7"),
    ("seven", 7),
    ("seven", UID),
    ("", 0),
    (None, ""),
    ([1, 2], [2, 1]),
    ([1], [1, 1]),
    ({1}, {2}),
    ({"a": 1}, {"b": 1}),
    ([{"price": Decimal("1.5")}], [{"price": Decimal("1.51")}]),
]


class TestValues:
    @pytest.fixture
    def count_runs(self, declare):
        def count(entered, stored):
            @declare(unique_by=[], debounce=5)
            def index(value):
                Rows().create(index, stored)

            index.enqueue(entered)
            return drain()

        return count

    @pytest.mark.parametrize(("entered", "stored"), RESPELLED)
    def test_another_spelling_is_no_change(self, count_runs, entered, stored):
        assert count_runs(entered, stored) == 1

    @pytest.mark.parametrize(("entered", "stored"), CHANGED)
    def test_a_real_change_runs(self, count_runs, entered, stored):
        assert count_runs(entered, stored) == 2

    @pytest.mark.parametrize(("price", "runs"), [("19.90", 1), ("19.91", 2)])
    def test_the_fields_of_an_object_are_compared_likewise(self, declare, price, runs):
        @declare(unique_by=[], debounce=5)
        def index(offers: list[Offer]):
            Rows().create(index, [Offer(Decimal(price), DUE)])

        index.enqueue([Offer(Decimal("19.9"), LOCAL)])

        assert drain() == runs

    def test_a_handler_can_ask_for_another_spelling_itself(self, declare):
        @declare(unique_by=[])
        def render(at):
            render.enqueue(LOCAL)

        render.enqueue(DUE)

        assert drain() == 2


@dataclass(frozen=True)
class DeclinedError(Exception):
    code: int


@pytest.mark.parametrize("unique_by", [None, []])
def test_an_async_handler_can_catch_a_frozen_exception(declare, unique_by):
    def charge():
        raise DeclinedError(402)

    @declare(unique_by=unique_by)
    async def pay():
        try:
            await sync_to_async(charge)()
        except DeclinedError as error:
            return error.code

    pay.enqueue()

    assert [run.result for run in run_jobs()] == [402]


@pytest.mark.parametrize(("key", "walks"), [(None, False), ("a", True)])
def test_only_a_job_with_a_key_walks_its_stack(declare, monkeypatch, key, walks):
    frames = []
    monkeypatch.setattr(callers, "walk_stack", lambda frame: frames.append(frame) or ())

    @declare
    async def export():
        await sync_to_async(transaction.on_commit)(dict)

    export.using(unique_key=key).enqueue()
    run_jobs()

    assert bool(frames) is walks
