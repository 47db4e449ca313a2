"""A job's death is logged as an error, and a failure that will be retried as a warning."""

from __future__ import annotations

import logging
from dataclasses import replace
from datetime import timedelta

import pytest
import sentry_sdk

from django_pgjobs import signals
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.maintenance.reaper import Reaper
from django_pgjobs.states import EXPECTED_FINGERPRINT, JobStatus
from django_pgjobs.store.finish.finishing import EndedJob
from django_pgjobs.store.maintenance.upkeep import ReapedAttempt
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.worker.run.outcomes.end_attempt import decide
from django_pgjobs.worker.run.outcomes.failures import classify, requeued
from django_pgjobs.worker.run.outcomes.reporting import sentry_scope
from tests.factories import WORKER
from tests.worker.attempts import started


def levels(caplog):
    return [one.levelname for one in caplog.records if one.levelno >= logging.WARNING]


def test_only_the_last_failure_is_an_error(db, declare, caplog):
    @declare(name="failing", max_attempts=2)
    def failing():
        raise ValueError

    failing.enqueue()
    for _ in range(2):
        run_jobs(raise_errors=False)
        advance(timedelta(hours=1))

    assert levels(caplog) == ["WARNING", "ERROR"]


def test_a_death_by_an_expired_lease_is_an_error(caplog):
    for status in (JobStatus.FAILED, JobStatus.DEAD, JobStatus.CANCELLED):
        signals.attempt_lost.send(Reaper, attempt=ReapedAttempt(7, "x", "q", "w", 1, status))

    assert levels(caplog) == ["ERROR"]


@pytest.mark.parametrize(("is_expected", "level"), [(False, "ERROR"), (True, "INFO")])
def test_a_death_is_logged_with_its_error_unless_that_is_expected(caplog, is_expected, level):
    caplog.set_level(logging.INFO, "django_pgjobs.worker")
    attempt, error = started(), ValueError()
    ending = replace(
        classify(attempt, error), fingerprint=EXPECTED_FINGERPRINT if is_expected else None
    )
    decide(attempt, ending, error)

    attempt.report(EndedJob(attempt.job.id, "dead", None, "failed"))

    (record,) = caplog.records
    assert (record.levelname, record.exc_info is None) == (level, is_expected)


def test_the_line_of_an_attempt_identifies_it(caplog):
    attempt = started(number=7, attempt=2, claims=5, queue_name="mail", tenant_id=4)
    attempt.seconds, error = 1.5, JobTimeout()
    decide(attempt, classify(attempt, error), error)

    attempt.report(EndedJob(7, "failed", None, "timeout"))

    (line,) = caplog.records
    assert line.levelname == "WARNING"
    assert line.args == ("timeout", 7, "tests.job", 2, 3, "mail", 4, 1500, WORKER)
    assert (line.job_id, line.job_name, line.attempt) == (7, "tests.job", 2)
    assert (line.queue, line.worker_id, line.outcome) == ("mail", WORKER, "timeout")


def test_an_interrupted_run_once_job_is_reported_as_lost(on_signal, caplog):
    attempt, lost = started(number=7, max_attempts=1, claims=5, queue_name="mail"), []
    on_signal(signals.attempt_lost, lambda attempt, **_: lost.append(attempt))
    decide(attempt, requeued(attempt))

    attempt.report(EndedJob(7, "dead", None, "lost"))

    assert lost == [ReapedAttempt(7, "tests.job", "mail", WORKER, 1, JobStatus.DEAD)]
    assert levels(caplog) == ["ERROR"]


class TestSentry:
    @pytest.fixture
    def events(self):
        """Activate a client without integrations or network. Return the events that it sends."""
        events = []

        class Transport(sentry_sdk.Transport):
            def capture_envelope(self, envelope):
                events.extend(filter(None, [envelope.get_event()]))

        client = sentry_sdk.Client(
            transport=Transport(), default_integrations=False, release="test"
        )
        with client, sentry_sdk.new_scope() as scope:
            scope.set_client(client)
            yield events

    @pytest.mark.parametrize(
        ("status", "error", "fingerprint", "count"),
        [
            ("dead", OSError(), None, 1),
            ("dead", None, None, 1),
            ("dead", None, EXPECTED_FINGERPRINT, 0),
            ("failed", OSError(), None, 0),
            ("cancelled", OSError(), None, 0),
        ],
    )
    def test_only_an_unexpected_death_is_an_event(
        self, events, *, status, error, fingerprint, count
    ):
        attempt = started()
        decide(attempt, replace(classify(attempt, OSError()), fingerprint=fingerprint), error)

        attempt.report(EndedJob(attempt.job.id, status, None, "failed"))

        assert [event["tags"]["job.name"] for event in events] == ["tests.job"] * count

    @pytest.mark.parametrize(
        ("setting", "option", "payload", "is_sent"),
        [
            (True, None, "{}", False),
            (False, True, "{}", False),
            (True, False, "{}", True),
            (False, None, '{"$encrypted": "gAAAA"}', False),
        ],
    )
    def test_the_variables_of_a_job_with_encrypted_arguments_are_not_sent(
        self, events, settings, *, setting, option, payload, is_sent
    ):
        settings.PGJOBS = {"ENCRYPT": setting, "ENCRYPTION_KEYS": ["A" * 43 + "="]}
        first, second = started(), started(payload=payload)
        first.chunk = [first, second]
        frames = {"frames": [{"vars": {"card": "a secret"}}]}

        with sentry_scope(replace(first.definition, encrypt=option), first):
            second.scope.run(
                sentry_sdk.capture_event, {"exception": {"values": [{"stacktrace": frames}]}}
            )

        assert ("a secret" in str(events[-1])) is is_sent
