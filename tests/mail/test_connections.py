"""A shared SMTP connection delays no mail, and keeps no other client out."""

from __future__ import annotations

import pytest
from django.core.mail.backends.smtp import EmailBackend

from django_pgjobs.mail import email_options, smtp
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.fixtures.workers import wait_until
from tests.mail.sending import ANN, BOB, CAT, send

IDLE_TIMEOUT = smtp._IDLE_TIMEOUT


def deliver(count, **options):
    with email_options(**options):
        for _ in range(count):
            send()
    run_jobs()


def positions(server):
    return [envelope.position for envelope in server.received]


def test_ordinary_mail_is_at_most_tenth_on_a_connection(server):
    deliver(12)

    assert positions(server) == [*range(1, 11), 1, 2]


def test_bulk_mail_keeps_its_connection(server):
    deliver(12, bulk=True)

    assert len(server.connections) == 1


def test_ordinary_mail_replaces_a_connection_that_bulk_mail_has_used_up(server):
    deliver(10, bulk=True)
    deliver(1)

    assert (positions(server)[-1], server.quits) == (1, 1)


class CopyingSMTP(EmailBackend):
    def send_messages(self, messages):
        for address in messages[0].to:
            self.connection.sendmail(CAT, address, "Hi")


def test_each_copy_of_a_message_counts(server, configure):
    configure(f"{__name__}.CopyingSMTP")
    for _ in range(4):
        send(ANN, BOB, CAT)
    run_jobs()

    assert max(positions(server)) == 9


@pytest.mark.slow
def test_an_idle_connection_is_soon_closed(server, monkeypatch):
    monkeypatch.setattr(smtp, "_IDLE_TIMEOUT", IDLE_TIMEOUT)
    deliver(1)

    assert all(timer.interval < 5 for _, timer in smtp._idle.copy().values())
    assert wait_until(lambda: server.quits, "the worker says QUIT") == 1


@pytest.mark.parametrize(("reuses", "quits"), [(True, 0), (False, 2)])
def test_a_site_can_turn_reuse_off(server, settings, reuses, quits):
    settings.PGJOBS = {"EMAIL_REUSE_CONNECTIONS": reuses}
    deliver(2, bulk=True)

    assert server.quits == quits


def limit_mail(settings, **columns):
    settings.PGJOBS = {"EMAIL_OPTIONS": {"limits": [{"name": "smtp", "per_minute": 600}]}}
    factories.LimitFactory(name="smtp", per_period=600, **{"at_a_time": None} | columns)


@pytest.mark.parametrize(
    ("columns", "other_workers", "quits"),
    [
        ({"at_a_time": 3}, 1, 2),
        ({"at_a_time_override": 3}, 1, 2),
        ({"at_a_time": 3}, 0, 0),
        ({}, 1, 0),
    ],
    ids=["declared", "overridden", "one worker", "only a rate"],
)
def test_a_connection_closes_if_another_worker_may_get_its_permit(
    server, settings, columns, other_workers, quits
):
    limit_mail(settings, **columns)
    factories.JobWorkerFactory.create_batch(other_workers)

    deliver(2)

    assert server.quits == quits


def test_limited_bulk_mail_waits_for_one_connection_and_closes_it_at_the_end(
    server, settings, monkeypatch
):
    waits = []
    monkeypatch.setattr(smtp, "_HANDOVER_TIMEOUT", 600)
    monkeypatch.setattr(smtp, "sleep", waits.append)
    limit_mail(settings, at_a_time=3)
    factories.JobWorkerFactory()

    deliver(3, bulk=True)

    assert (positions(server), server.quits) == ([1, 2, 3], 1)
    assert [wait > 600 for wait in waits] == [True]
