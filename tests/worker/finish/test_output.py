"""The finisher stores the output of handlers in batches."""

from __future__ import annotations

from threading import Event

from django_pgjobs.handler.output import START, Output, Section
from django_pgjobs.worker.finish.output import OutputWriter
from tests.factories import WORKER, running_job
from tests.fixtures.workers import PATIENCE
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


def test_the_first_text_after_a_pause_wakes_the_finisher(session):
    wakes = []
    writer = OutputWriter(session, WORKER, lambda: wakes.append(True))
    output = output_of_new_job(writer)

    for count in (1, 2):
        assert writer.due_in() is None
        output.write(START, "a")
        output.write(START, "b")
        assert len(wakes) == count
        writer.save()


def test_the_size_limit_covers_all_batches_until_a_discard(session, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.finish.output.MAX_OUTPUT", 5)
    writer = OutputWriter(session, WORKER, lambda: None)
    output = output_of_new_job(writer)
    for text in ("ab", "cd", "ef", "gh"):
        output.write(START, text)
        writer.save()
    assert select("text, is_cut", "pgjobs_output") == [("ab", False), ("cd", False), ("e", True)]

    output.discard(START)
    output.write(START, "12345")
    writer.save()

    assert select("text, is_cut", "pgjobs_output") == [("", False), ("12345", False)]


def test_a_discard_spares_the_unsaved_text_of_other_jobs_and_sections(session):
    writer = OutputWriter(session, WORKER, lambda: None)
    output, step = output_of_new_job(writer), Section(1, in_step=True)
    output_of_new_job(writer).write(step, "a")
    for section, text in [(Section(1), "b"), (Section(2, in_step=True), "c"), (step, "d")]:
        output.write(section, text)

    output.discard(step)
    writer.save()

    assert select("text", "pgjobs_output") == ["", "a", "b", "c"]


def test_text_that_the_encoding_lacks_is_stored_with_escapes(session, connection):
    writer = OutputWriter(session, WORKER, lambda: None)
    output_of_new_job(writer).write(START, "5 €")
    connection.execute(
        "ALTER TABLE pgjobs_output ADD CONSTRAINT latin1 CHECK (convert_to(text, 'LATIN1') <> '')"
    )
    try:
        writer.save()
    finally:
        connection.execute("ALTER TABLE pgjobs_output DROP CONSTRAINT latin1")

    assert select("text", "pgjobs_output") == [r"5 \u20ac"]


def test_output_that_the_role_may_not_store_is_dropped(session):
    writer = OutputWriter(session, WORKER, lambda: None)
    output_of_new_job(writer).write(START, "Hello")
    session.connection.execute("SET ROLE pg_read_all_data")

    writer.save()

    assert (writer.due_in(), select("text", "pgjobs_output")) == (None, [])
