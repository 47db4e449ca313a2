"""Slow failures open a breaker, and a long outage is probed less often."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs import Breaker, models
from django_pgjobs.maintenance.unblocking.breakers import BreakerKeeper
from django_pgjobs.models.internal import OutcomeCount
from django_pgjobs.operations import close_breaker
from django_pgjobs.testing import advance, run_jobs
from tests import factories

pytestmark = pytest.mark.django_db

HOST = 'hosts/"a"'


@pytest.fixture
def sender(declare):
    """Declare a job, and return a function that runs one for each outcome, with pauses."""

    def post(*, host, works):
        if not works:
            raise TimeoutError(host)

    def sender(backoff="1 day", **options):
        breaker = Breaker("hosts", **{"by": "host", "minimum": 3, **options})
        job = declare(post, breaker=breaker, backoff=backoff, max_attempts=5)

        def send(*outcomes, every="2 min", host="a"):
            for works in outcomes:
                advance(every)
                maintain()
                handle = job.enqueue(host=host, works=works)
                run_jobs(raise_errors=False)
            return handle

        return send

    return sender


def maintain():
    BreakerKeeper(listen=False).run_once(connection.connection, batch_size=100)


def opened():
    return {breaker.name for breaker in models.Breaker.objects.exclude(state="closed")}


def minutes_to_probe():
    breaker = models.Breaker.objects.get(name=HOST)
    return (breaker.retry_at - breaker.changed_at) // timedelta(minutes=1)


@pytest.mark.quick
@pytest.mark.parametrize(("by", "name"), [("host", HOST), ((), "hosts")])
def test_failures_in_a_row_open_a_breaker_however_slowly_they_come(sender, by, name):
    send = sender(by=by)
    send(False, False, every="2 hours")
    assert opened() == set()

    send(False, every="2 hours")
    assert opened() == {name}


@pytest.mark.parametrize(("host", "expected"), [("a", set()), ("b", {HOST})])
def test_only_a_success_of_the_same_key_ends_a_streak(sender, host, expected):
    send = sender()

    send(False, False)
    send(True, host=host)
    send(False)

    assert opened() == expected


def test_failures_at_the_moment_of_another_workers_success_are_no_streak(sender):
    send = sender()
    send(False, False)
    later = factories.server_now() + timedelta(hours=1)
    for seconds, successes in enumerate([9, 0]):
        OutcomeCount.objects.create(
            subject=f"breaker {HOST}",
            counted_at=later + timedelta(seconds=seconds),
            worker_id="other",
            successes=successes,
            failures=1,
        )

    send(False)

    assert opened() == set()


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.exhaustive
def test_bad_jobs_that_retry_alone_die_without_opening_it(sender, count):
    send = sender()
    send(*[True, False] * count, every="8 hours")
    # Spread the retries, so that the ratio doesn't apply.
    for _ in range(15):
        advance("8 hours")
        run_jobs(raise_errors=False)

    assert opened() == set()
    assert models.CompletedJob.objects.filter(status="dead").count() == count


def test_a_breaker_that_an_operator_closes_starts_over(sender):
    send = sender()
    send(False, False, False)

    close_breaker(HOST)
    send(False)

    assert opened() == set()


@pytest.mark.parametrize(("cooldown", "expected"), [(1, [1, 3, 7, 10, 10]), (30, [30] * 5)])
def test_the_wait_grows_with_the_outage_up_to_a_bound(sender, cooldown, expected):
    send = sender(cooldown=timedelta(minutes=cooldown), minimum=1)
    waits = []

    for _ in expected:
        send(False, every=timedelta(minutes=1 + max([2, *waits])))
        waits.append(minutes_to_probe())

    assert waits == expected


def fail_a_probe():
    advance("1 min")
    maintain()
    run_jobs(raise_errors=False)


def test_a_quiet_sites_idle_hours_lengthen_no_wait(sender):
    send = sender(cooldown="1 min")

    send(False, False, False, every="4 hours")
    assert minutes_to_probe() == 1

    send(False, every="1 s")
    fail_a_probe()
    assert models.Breaker.objects.get(name=HOST).failed_probes == 1
    assert minutes_to_probe() == 1


def test_after_the_cooldown_a_backlog_that_fails_slowly_waits_as_long_as_its_streak(declare):
    @declare(breaker=Breaker("hosts", by="host", minimum=3, cooldown="1 min"), backoff="1 day")
    def post(*, host):
        raise TimeoutError(host)

    for minutes in (4, 8, 12, 13):
        post.using(delay=timedelta(minutes=minutes)).enqueue(host="a")
    for _ in range(3):
        advance("4 min")
        run_jobs(raise_errors=False)
    assert minutes_to_probe() == 1

    fail_a_probe()

    assert minutes_to_probe() == 5


@pytest.mark.parametrize(
    ("by", "position", "rounds"), [((), 0, 1), ((), 20, 2), ("host", 1, 3), ("host", 19, 4)]
)
def test_a_backlog_of_bad_jobs_does_not_take_every_probe(declare, by, position, rounds):
    calls = []

    @declare(breaker=Breaker("hosts", by=by, minimum=1), backoff="1 day")
    def post(*, host, works):
        calls.append(works)
        if not works:
            raise TimeoutError(host)

    for backlog in ([False], [number == position for number in range(21)]):
        for works in backlog:
            post.enqueue(host="a", works=works)
        run_jobs(raise_errors=False)

    for _ in range(rounds):
        advance("10 min")
        run_jobs(raise_errors=False)

    assert calls.index(True) == rounds


@pytest.mark.exhaustive
def test_a_short_outage_after_a_long_one_ends_promptly(sender):
    send = sender(cooldown="2 min", period="1 hour")
    send(False, False, False, True, every="20 min")
    send(False, False, False, every="1 s")
    assert opened() == {HOST}

    assert send(True, every="2 min").status == "completed"


@pytest.mark.parametrize(
    ("is_probe", "minutes", "status"),
    [(True, 5, "blocked"), (True, 12, "pending"), (False, 5, "pending")],
)
def test_a_hanging_probe_delays_the_next_one(is_probe, minutes, status):
    running = factories.running_job(is_probe=is_probe)
    minute = timedelta(minutes=1)
    factories.BreakerFactory(
        name="hosts",
        job_names=[running.job_name],
        state="half_open",
        changed_at=running.locked_at - minute,
        retry_at=running.locked_at + minute,
    )
    waiting = factories.pending_job(status="blocked", held_by="breaker hosts")

    advance(minutes * minute)
    maintain()

    waiting.refresh_from_db()
    assert waiting.status == status
