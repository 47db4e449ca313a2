"""Bad days of jobs that share a circuit breaker or a daily limit with others."""

from __future__ import annotations

from datetime import timedelta

import pytest

from tests.incidents.judge import play

pytestmark = pytest.mark.exhaustive


@play()
def test_a_bad_backlog_shares_a_breaker(day):
    day.provider.refusals = {"acme": 500}
    day.run("enqueue_many([import_contact.prepare(customer='acme', number=n) for n in range(80)])")
    day.passes(timedelta(seconds=10), skips=2)

    day.run("import_contact.enqueue(customer='globex', number=1)")
    day.expect("import_contact", ["import globex 1"])
    day.resumes(within=timedelta(minutes=10))


@play()
def test_a_breaker_opens_on_a_quiet_site(day):
    day.provider.refusals = {"acme": 500}
    # Without retries, which the skips would bunch together like a burst of failures.
    day.run(
        "for n in range(10):\n"
        "    later = import_contact.using(delay=timedelta(hours=n), max_attempts=1)\n"
        "    later.enqueue(customer='acme', number=n)"
    )
    day.passes(timedelta(hours=9), skips=9)

    day.run("import_contact.enqueue(customer='globex', number=1)")
    day.expect("import_contact", ["import globex 1"])
    day.resumes(within=timedelta(minutes=2))


def hold_a_costly_job(day, hold):
    """Of 50 daily permits, 35 are spent. A job that needs 20 is held, and ten others need one."""
    # At different times, so that the first permits to return are just enough for the costly job.
    day.run(
        "for n in range(7):\n"
        "    geocode.using(tenant=1, delay=timedelta(hours=n)).enqueue(name='old', addresses=5)"
    )
    day.passes(timedelta(hours=6), skips=6)
    day.run("geocode_warehouse.using(tenant=2).enqueue(addresses=20)")
    day.wait(lambda: day.count("blocked"), "the costly job to wait")

    day.run(f"{hold}\nfor n in range(10): geocode.using(tenant=1).enqueue(name=str(n))")
    day.expect("geocode", [f"geocode {number}" for number in range(10)])
    day.resumes(within=timedelta(minutes=5))
    assert not day.provider.done["geocode warehouse"]


@play()
def test_a_costly_job_is_paused(day):
    hold_a_costly_job(day, "operations.pause_job(geocode_warehouse.name)")


@play()
def test_a_costly_job_has_an_open_breaker(day):
    hold_a_costly_job(day, "operations.open_breaker('warehouse', reason='Their maintenance')")
