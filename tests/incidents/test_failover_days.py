"""Bad days on which the database is away for longer than a lease, as in a hosted failover."""

from __future__ import annotations

import pytest

from tests.incidents.judge import play

pytestmark = pytest.mark.exhaustive

#: In seconds, about a third of the defaults. So the outage stands for one of two minutes.
TIMINGS = {"LEASE_DURATION": 15, "SHUTDOWN_TIMEOUT": 5, "TIMEOUT_GRACE": 3, "REAPER_INTERVAL": 1}
OUTAGE = 40


@play(**TIMINGS)
def test_a_long_export_meets_a_failover(day):
    day.expect("export_orders", ["start export", "upload export"])
    day.run("export_orders.enqueue()")
    day.wait_for("start export")

    day.fail_over(seconds=OUTAGE)
    day.provider.accept("report")
    day.jobs_end()


# With a failure hook, it would be stopped with its lease.
@play(**TIMINGS)
def test_a_once_only_charge_is_answered_after_a_failover(day):
    day.expect("charge_without_hook", ["payment"])
    day.provider.hold("payment")
    day.run("charge_without_hook.enqueue()")
    day.wait_for("payment")

    day.fail_over(seconds=OUTAGE)
    day.provider.recover()
    day.jobs_end()
    day.has_finished()


# A queued email records its delivery in its handler, which has to wait for the database.
@play(**TIMINGS)
def test_jobs_finish_beside_a_stuck_call_in_a_failover(day):
    mails = [f"mail reader{number}@example.com" for number in range(3)]
    day.expect("mail", mails)
    day.expect("charge_once", ["payment"])
    day.provider.hold(*mails, "payment", "fetch rates")
    day.run("send_newsletter(3); charge_once.enqueue(); fetch_rates.enqueue()")
    day.wait_for(*mails, "payment", "fetch rates")

    day.fail_over(seconds=OUTAGE, answers=[*mails, "payment"])
    day.provider.recover()
    day.jobs_end()
    day.has_finished()
