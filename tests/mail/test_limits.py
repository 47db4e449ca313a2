"""At a limit, an email overtakes bulk mail, but no other job."""

from __future__ import annotations

import asyncio

import pytest

from django_pgjobs.mail import email_options
from django_pgjobs.models import ActiveJob
from django_pgjobs.store.gates import admission, unblocking
from tests import factories
from tests.mail.sending import send
from tests.store.rows import blocked_job, pending_ids

GATE = "limit smtp"
LIMITED = {"EMAIL_OPTIONS": {"limits": [{"name": "smtp", "per_hour": 10_000}]}}
RESET = {"job_name": "django_pgjobs.mail.send_email"}
NEWS = {"job_name": "django_pgjobs.mail.send_bulk_email"}
OTHER = {"job_name": "other"}


@pytest.mark.parametrize("options", [{}, {"CONCURRENCY": 1}])
def test_a_limit_gives_mail_no_priority(settings, options):
    settings.PGJOBS = LIMITED | options
    with email_options(bulk=True, delay="1 day"):
        send()
    send()

    assert ActiveJob.objects.get(**RESET).priority == 0


@pytest.mark.parametrize(("options", "priority"), [({}, 0), ({"CONCURRENCY": 1}, 1)])
def test_mail_outranks_a_newsletter_only_if_names_do_not_take_turns(settings, options, priority):
    async def view():
        send()

    settings.PGJOBS = LIMITED | options
    with email_options(bulk=True):
        send()
    asyncio.run(view())

    assert ActiveJob.objects.get(**RESET).priority == priority


@pytest.mark.parametrize(
    ("line", "unblocked"),
    [
        ([NEWS, NEWS, NEWS, RESET], [0, 3]),
        ([NEWS, NEWS, RESET, RESET, RESET], [2, 3]),
        ([NEWS, RESET, NEWS, RESET], [1, 3]),
        ([NEWS, OTHER, RESET, RESET], [1, 2]),
        ([OTHER, OTHER, NEWS, RESET], [0, 1]),
        ([NEWS, NEWS, OTHER], [0, 1]),
        ([NEWS, NEWS, RESET | {"priority": -1}], [0, 1]),
        ([NEWS, RESET | {"tenant_id": 7}, RESET | {"tenant_id": 7}], [0, 1]),
    ],
)
def test_an_email_takes_only_the_turn_of_its_tenants_bulk_mail(connection, line, unblocked):
    factories.LimitFactory(name="smtp", at_a_time=2)
    blocked_job("limit other", **RESET)
    jobs = [blocked_job(GATE, **{"tenant_id": 0} | fields) for fields in line]

    unblocking.unblock_limits(connection, {GATE: -1})

    assert sorted(pending_ids()) == [jobs[position].id for position in unblocked]


@pytest.mark.parametrize(
    ("claim", "admitted"),
    [
        ([NEWS, RESET, RESET], 1),
        ([OTHER, NEWS, RESET], 0),
        ([NEWS, OTHER], 0),
        ([NEWS | {"priority": 1}, RESET], 0),
        ([NEWS | {"tenant_id": 7}, RESET], 0),
    ],
)
def test_an_email_gets_the_permit_of_bulk_mail_in_its_claim(connection, claim, admitted):
    factories.LimitFactory(name="smtp", at_a_time=1)
    jobs = [factories.running_job(**fields) for fields in claim]
    entries = [admission.GateRequest(job.id, job.fence_token, GATE) for job in jobs]

    refused = {refusal.id for refusal in admission.admit_by_limits(connection, entries)}

    assert {job.id for job in jobs} - refused == {jobs[admitted].id}


@pytest.mark.slow
def test_an_email_is_found_without_reading_the_newsletter(connection):
    factories.LimitFactory(name="smtp", at_a_time=1)
    connection.execute(
        "SELECT pgjobs_enqueue(%(job_name)s, '{}') FROM generate_series(1, 2000)", NEWS
    )
    connection.execute("SELECT pgjobs_enqueue(%(job_name)s, '{}')", RESET)
    ActiveJob.objects.update(status="blocked", held_by=GATE)
    rows_read = (
        "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables "
        "WHERE relid = 'jobs_active'::regclass"
    )

    with connection.transaction():
        (before,) = connection.execute(rows_read).fetchone()
        unblocking.unblock_limits(connection, {GATE: -1})
        (after,) = connection.execute(rows_read).fetchone()

    assert pending_ids() == [ActiveJob.objects.get(**RESET).id]
    assert after - before < 50
