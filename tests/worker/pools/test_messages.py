"""Encoding of messages between a worker and its child processes."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from django_pgjobs.schema.faults import Fault
from django_pgjobs.states import Outcome
from django_pgjobs.store.claim.claiming import ClaimedJob
from django_pgjobs.store.finish.finishing import RecordedSuccess, Success, UnsuccessfulEnding
from django_pgjobs.store.job_rows import RateLimitPayment, UrlBreaker
from django_pgjobs.worker.pools.messages import Done, Ready, decode, encode
from tests.store.rows import PAST

JOB = ClaimedJob(
    id=7,
    job_name="tests.job",
    tenant_id=3,
    queue_name="default",
    priority=-1,
    claim_order=2**40,
    fence_token=2**62,
    attempt=1,
    max_attempts=3,
    claims=2,
    payload='{"text": "\\u0000 \\ud800 é"}',
    payload_version=1,
    meta=None,
)
ENDING = UnsuccessfulEnding(
    id=7,
    fence_token=99,
    outcome=Outcome.FAILED,
    may_retry=False,
    delay=timedelta(days=36_525, microseconds=1),
    backoff_base=timedelta(0),
    error_class="builtins.ValueError",
    error_message="lone \ud800 and\nline",
    traceback="Traceback",
    fingerprint="f",
)


@pytest.mark.parametrize(
    "message",
    [
        JOB,
        # A webhook runs in a child process once it is suspected of crashing workers.
        replace(JOB, meta='{"url_digest": "a"}', url_breaker=UrlBreaker("a", is_open=True)),
        Ready(),
        Done(Success(7, 99, None), 0.5, 1, False),
        Done(Success(7, 99, '{"$": "Ending"}'), None, 2**40, False),
        Done(RecordedSuccess(7, 99), 0.5, 1, False),
        Done(ENDING, 0.5, 1, False),
    ],
)
def test_a_message_survives_a_round_trip(message):
    assert decode(encode(message)) == message


def test_a_jobs_payments_stay_with_the_worker():
    assert decode(encode(replace(JOB, payments=[RateLimitPayment("limit a", PAST, 1)]))) == JOB


def test_an_outcome_is_decoded_as_the_enum():
    assert decode(encode(Done(ENDING, 0.5, 1, False))).outcome.outcome is Outcome.FAILED


def test_a_fault_is_decoded_as_the_enum():
    assert decode(encode(replace(ENDING, fault=Fault.URL))).fault is Fault.URL
