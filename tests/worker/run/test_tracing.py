"""OpenTelemetry spans of jobs, with the SDK's exporter in memory."""

from __future__ import annotations

import subprocess
import sys
from datetime import timedelta

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext
from opentelemetry import baggage, propagate, trace
from opentelemetry.context import attach, detach
from opentelemetry.sdk.trace import Span, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode

from django_pgjobs import enqueue_many, get_job, tracing
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import add, cancel, echo_async, fail_once, noop, snooze

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


@pytest.fixture
def spans(monkeypatch, settings):
    """Trace jobs. Return a function that returns and clears the finished spans."""
    exporter = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(tracing, "_tracer", provider.get_tracer("tests"))
    settings.PGJOBS = {"TRACING": "parent"}

    def spans():
        finished = exporter.get_finished_spans()
        exporter.clear()
        return finished

    return spans


def test_a_job_is_part_of_the_trace_that_enqueued_it(spans):
    with tracing._tracer.start_as_current_span("POST /checkout/"):
        job = add.using(queue="mail", tags=["sum"]).enqueue(1)
    run_jobs()

    send, request, wait, process = spans()
    assert [send.name, wait.name, process.name] == [
        "send tests.add",
        "wait tests.add",
        "process tests.add",
    ]
    assert [send.kind, wait.kind, process.kind] == [
        SpanKind.PRODUCER,
        SpanKind.INTERNAL,
        SpanKind.CONSUMER,
    ]
    assert send.parent.span_id == request.context.span_id
    assert wait.parent.span_id == process.parent.span_id == send.context.span_id
    assert process.links[0].context.span_id == send.context.span_id
    assert send.start_time - 10**9 < wait.start_time <= wait.end_time
    assert dict(process.attributes) == {
        "messaging.system": "django_pgjobs",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": "mail",
        "messaging.message.id": str(job.id),
        "messaging.client.id": process.attributes["messaging.client.id"],
        "messaging.django_pgjobs.job.name": "tests.add",
        "messaging.django_pgjobs.job.attempt": 1,
    }
    assert send.attributes["messaging.message.id"] == str(job.id)


def test_a_trace_may_end_with_the_enqueue(spans, settings):
    settings.PGJOBS = {"TRACING": "link"}

    noop.enqueue()
    run_jobs()

    send, wait, process = spans()
    assert wait.parent is None
    assert process.parent.span_id == wait.context.span_id
    assert process.links[0].context.trace_id == send.context.trace_id != process.context.trace_id


def test_each_attempt_has_a_span_and_its_error(spans):
    fail_once.enqueue()
    run_jobs(raise_errors=False)
    advance(timedelta(hours=1))
    run_jobs()

    send, _, first, second = spans()
    assert first.status.status_code is StatusCode.ERROR
    assert first.attributes["error.type"] == "Broken"
    assert first.events[0].attributes["exception.message"] == "The first attempt fails."
    assert second.status.status_code is StatusCode.UNSET
    assert second.attributes["messaging.django_pgjobs.job.attempt"] == 2
    assert second.parent.span_id == send.context.span_id


def test_a_chosen_ending_is_no_error(spans):
    snooze.enqueue()
    run_jobs()

    assert spans()[-1].status.status_code is StatusCode.UNSET


def test_handlers_in_an_event_loop_are_traced(spans):
    echo_async.enqueue(1)
    run_jobs()

    assert spans()[-1].name == "process tests.echo_async"


def test_many_jobs_share_a_span(spans):
    enqueue_many([noop.prepare(), add.prepare(1)])

    (send,) = spans()
    assert (send.name, send.attributes["messaging.batch.message_count"]) == ("send", 2)
    parents = {row.meta["trace"]["traceparent"][:52] for row in ActiveJob.objects.all()}
    assert parents == {f"00-{send.context.trace_id:032x}-{send.context.span_id:016x}"}


def test_without_a_provider_a_job_stays_plain(settings):
    settings.PGJOBS = {"TRACING": "parent", "LISTEN": False}
    assert isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider)

    with CaptureQueriesContext(connection) as queries:
        noop.enqueue()

    assert "enqueue_plain_job" in queries[0]["sql"]
    assert ActiveJob.objects.get().meta is None


@pytest.mark.slow
def test_nothing_is_imported_unless_it_is_asked_for():
    code = (
        "import sys, django; django.setup(); import django_pgjobs.worker.worker; "
        "sys.exit('opentelemetry' in sys.modules)"
    )

    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


def test_a_job_that_cancels_itself_is_no_error(spans):
    cancel.enqueue()
    run_jobs()

    assert spans()[-1].status.status_code is StatusCode.UNSET


def test_a_traced_bulk_insert_of_one_job_keeps_its_tags_and_names_its_id(spans):
    (job,) = enqueue_many([noop.using(tags=["import"]).prepare()])

    assert spans()[0].attributes["messaging.message.id"] == str(job.id)
    assert ActiveJob.objects.get().meta["tags"] == ["import"]


def enqueue_with_baggage(job, **entries):
    current = None
    for name, value in entries.items():
        current = baggage.set_baggage(name, value, current)
    token = attach(current)
    try:
        job.enqueue()
    finally:
        detach(token)


@pytest.mark.parametrize("mode", ["parent", "link"])
def test_baggage_reaches_a_handler_and_its_children_but_no_other(spans, settings, declare, mode):
    settings.PGJOBS = {"TRACING": mode}
    seen = {}

    @declare
    async def read(name):
        seen[name] = baggage.get_baggage("plan")

    @declare
    def parent():
        seen["parent"] = baggage.get_baggage("plan")
        read.enqueue("child")

    enqueue_with_baggage(parent, plan="gold")
    read.enqueue("other")
    run_jobs()

    assert seen == {"parent": "gold", "child": "gold", "other": None}


def test_a_chunk_gets_the_baggage_that_its_jobs_share(spans, declare):
    seen = []

    @declare(chunk=2)
    def together(jobs):
        seen.append(dict(baggage.get_all()))

    enqueue_with_baggage(together, region="eu", plan="gold")
    enqueue_with_baggage(together, region="eu", plan="free")
    run_jobs()

    assert seen == [{"region": "eu"}]


@pytest.mark.parametrize("encrypt", [True, False])
def test_only_the_spans_of_an_unencrypted_job_quote_its_errors(spans, settings, declare, encrypt):
    settings.PGJOBS = {"TRACING": "parent", "ENCRYPTION_KEYS": [new_key()]}
    account = "canary"

    @declare(encrypt=encrypt)
    def pay(account):
        raise ConnectionError(account) from LookupError(account)

    pay.enqueue(account)
    run_jobs(raise_errors=False)
    with pytest.raises(ConnectionError), tracing.sending([pay.prepare(account).row]):
        raise ConnectionError(account)

    *_, process, send = spans()
    for span in (process, send):
        assert span.status.status_code is StatusCode.ERROR
        assert span.events[0].attributes["exception.type"] == "ConnectionError"
        assert (account in span.to_json()) is not encrypt


def test_the_spans_of_a_job_with_a_redacted_argument_quote_no_error(spans, declare):
    account = "canary"

    @declare(redact=["account"])
    def pay(account):
        raise ConnectionError(account)

    pay.enqueue(account)
    run_jobs(raise_errors=False)
    with pytest.raises(ConnectionError), tracing.sending([pay.prepare(account).row]):
        raise ConnectionError(account)

    *_, process, send = spans()
    for span in (process, send):
        assert span.events[0].attributes["exception.type"] == "ConnectionError"
        assert account not in span.to_json()


class Crashed(Exception):
    pass


#: What the package asks of a tracer.
CALLS = {
    "start": (Span, "start"),
    "end": (Span, "end"),
    "set_attribute": (Span, "set_attribute"),
    "record_exception": (Span, "record_exception"),
    "inject": (propagate, "inject"),
    "extract": (propagate, "extract"),
}


@pytest.fixture(params=CALLS)
def broken_tracer(request, spans, monkeypatch):
    def crash(*args, **options):
        raise Crashed

    monkeypatch.setattr(*CALLS[request.param], crash)


def test_a_broken_tracer_changes_no_outcome(broken_tracer, declare, caplog):
    runs = []

    @declare
    def pay(how):
        runs.append(how)

    @declare
    async def notify():
        runs.append("async")

    @declare(atomic=True)
    def book():
        runs.append("atomic")

    @declare(max_attempts=1)
    def refuse():
        raise LookupError

    jobs = [pay.enqueue("one"), *enqueue_many([pay.prepare("bulk")])]
    jobs += [notify.enqueue(), book.enqueue(), cancel.enqueue(), refuse.enqueue()]
    run_jobs(raise_errors=False)

    assert sorted(runs) == ["async", "atomic", "bulk", "one"]
    assert [get_job(job.id).status for job in jobs] == ["completed"] * 4 + ["cancelled", "dead"]
    assert "LookupError" in CompletedJob.objects.get(pk=jobs[-1].id).error_class
    assert Crashed in {record.exc_info[0] for record in caplog.records if record.exc_info}


@pytest.mark.slow
def test_a_timeout_inside_the_tracer_reaches_the_handler(spans, declare, monkeypatch):
    seen = []

    def hang(*args, **options):
        for _ in range(3_000_000_000):
            pass

    @declare(timeout=0.3, max_attempts=1)
    def parent():
        monkeypatch.setattr(propagate, "inject", hang)
        try:
            noop.enqueue()
            seen.append("went on")
        except JobTimeout:
            seen.append("timeout")
            raise

    job = parent.enqueue()
    run_jobs(raise_errors=False)

    assert (seen, get_job(job.id).status) == (["timeout"], "dead")
