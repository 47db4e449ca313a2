"""The finisher stores the output of handlers in batches."""

from __future__ import annotations

from threading import Event

from django_pgjobs.definitions.attempts.output import START, Output
from django_pgjobs.worker.finish.output import OutputWriter
from tests.factories import WORKER, running_job
from tests.fix_workers import PATIENCE
from tests.store.rows import select


def output_of_new_job(writer):
    job = running_job()
    return Output(writer, (job.id, job.fence_token), 1)


def test_a_flush_does_not_wait_for_the_next_batch(session, background, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.finish.output.monotonic", lambda: 0)
    monkeypatch.setattr("django_pgjobs.worker.finish.output.FLUSH_WITHIN", PATIENCE)
    woken = Event()
    writer = OutputWriter(session, WORKER, woken.set)
    writer.save()
    output_of_new_job(writer).write(START, "Hello")
    assert writer.due_in() > 0
    woken.clear()

    flushed = background(writer.flush)
    assert woken.wait(PATIENCE)
    due_in = writer.due_in()
    writer.save()

    assert (due_in, flushed.result()) == (0, True)
    assert select("text", "pgjobs_output") == ["Hello"]


def test_rejected_output_does_not_continue_after_a_gap(session):
    writer = OutputWriter(session, WORKER, lambda: None)
    rejected, other = output_of_new_job(writer), output_of_new_job(writer)
    session.connection.execute("SET search_path = nowhere")
    rejected.write(START, "Do not")
    writer.save()
    session.connection.execute("RESET search_path")

    rejected.write(START, " pay.")
    other.write(START, "Hello")
    writer.save()

    assert select("text", "pgjobs_output") == ["Hello"]
