"""What a JobContext shows to handlers."""

from __future__ import annotations

from datetime import timedelta
from threading import Event

import pytest
from asgiref.sync import async_to_sync

from django_pgjobs import Cancel, ChunkedJob, JobContext
from django_pgjobs.exceptions import PayloadTooLarge
from django_pgjobs.handler import timeouts
from django_pgjobs.handler.context import (
    StopReason,
    captured_log,
    has_seen_stop,
    tell_to_stop,
)
from django_pgjobs.handler.logs import AttemptLog
from tests import factories
from tests.store import rows

pytestmark = pytest.mark.quick

FOR_HANDLERS = {
    *("id", "uid", "name", "queue", "priority", "tenant_id", "worker_id", "database"),
    *("attempt", "max_attempts", "claims", "arguments", "payload_version", "meta"),
    *("is_cancelled", "is_stopping", "time_left", "progress", "write", "flush", "discard_output"),
    *("cursor", "acursor", "save_cursor", "asave_cursor"),
    *("slot", "batch", "parents", "aparents", "tenant"),
    *("step", "sleep", "receive", "wait_for_job", "wait_for_batch", "skip_unfinished_steps"),
    *("astep", "asleep", "areceive", "await_for_job", "await_for_batch"),
    *("patched", "apatched"),
}


@pytest.mark.parametrize(
    ("kind", "extra"), [(JobContext, set()), (ChunkedJob, {"chunk", "complete", "end"})]
)
def test_dir_lists_only_the_api_for_handlers(kind, extra):
    names = {name for name in dir(kind(id=1, name="n")) if not name.startswith("_")}

    assert names == FOR_HANDLERS | extra


@pytest.mark.parametrize("kind", [JobContext, ChunkedJob])
def test_the_hidden_members_still_work(kind):
    log, error = AttemptLog("all"), ValueError()
    context = kind(id=1, name="n", log=log, _meta='{"batch":3}')

    context.begin(timeout=timedelta(hours=1))
    context.progress(2, 5)
    context.make_final(error)
    context.cancel()

    assert timedelta(0) < context.time_left <= timedelta(hours=1)
    assert context.last_progress.latest == (2, 5, "")
    assert (context.is_final(error), context.is_final(ValueError())) == (True, False)
    assert context.is_cancelled
    assert context.claimed_meta == {"batch": 3}
    assert context.log is captured_log(context) is log


def test_a_job_without_meta_is_in_no_batch():
    assert JobContext(id=1, name="n").batch is None


def test_async_code_reads_the_parents(db):
    parent = factories.completed_job(result=7)
    context = JobContext(id=rows.dependent_of(parent).id, name="n")

    assert [one.result for one in async_to_sync(context.aparents)()] == [7]


def test_the_last_outcome_of_a_job_in_a_chunk_counts():
    job, error = ChunkedJob(id=1, name="n"), ValueError()

    job.complete(1)
    job.end(error)
    assert job.outcome is error

    job.complete(2)
    assert job.outcome.result == 2


def test_a_cancellation_does_not_hide_a_lost_lease():
    context = JobContext(id=1, name="n")

    tell_to_stop(context, StopReason.LEASE_LOST)
    tell_to_stop(context, StopReason.CANCELLED)

    assert context._stop_reason is StopReason.LEASE_LOST


PROGRESS = {
    "report": (JobContext, lambda context: context.progress(1)),
    "output": (JobContext, lambda context: context.write("a")),
    "cursor": (JobContext, lambda context: context.save_cursor(1)),
    "step": (JobContext, lambda context: context.step("a", int)),
    "complete": (ChunkedJob, lambda job: job.complete()),
    "end": (ChunkedJob, lambda job: job.end(ValueError())),
}


@pytest.mark.parametrize(("kind", "act"), PROGRESS.values(), ids=PROGRESS)
def test_every_kind_of_progress_extends_the_time_left(tables, monkeypatch, kind, act):
    row = factories.running_job()
    monkeypatch.setattr(timeouts, "monotonic", lambda: 0)
    timeout_extension = timeouts.TimeoutExtension(3600)
    context = kind(
        id=row.id,
        name=row.job_name,
        _fence_token=row.fence_token,
        _timeout_extension=timeout_extension,
    )
    context.begin(timeout=timedelta(hours=1))
    monkeypatch.setattr(timeouts, "monotonic", lambda: 1800)

    act(context)

    assert context.time_left > timedelta(hours=1)


def test_a_stop_counts_as_seen_only_after_the_handler_has_asked():
    context = JobContext(id=1, name="n", _stopping=Event())
    assert (context.is_cancelled, context.is_stopping) == (False, False)

    tell_to_stop(context, StopReason.ISOLATED)

    assert not has_seen_stop(context)
    assert context.is_cancelled
    assert has_seen_stop(context)


def test_completing_a_job_of_a_chunk_with_an_outcome_ends_it_so():
    job, outcome = ChunkedJob(id=1, name="n"), Cancel()

    job.complete(outcome)

    assert job.outcome is outcome


def test_the_repr_hides_the_arguments_and_the_meta():
    assert "canary" not in repr(
        JobContext(id=1, name="n", arguments={"a": "canary"}, _meta='"canary"')
    )


@pytest.mark.parametrize(("setting", "limit"), [(1000, 2**20), (2**21, 2**21)])
def test_a_cursor_may_take_a_megabyte_or_as_much_as_a_payload(settings, setting, limit):
    settings.PGJOBS = {"MAX_PAYLOAD_BYTES": setting}

    with pytest.raises(PayloadTooLarge) as caught:
        JobContext(id=1, name="n").save_cursor("x" * 2**22)

    assert caught.value.limit == limit


def test_a_job_can_be_called_with_its_context_as_a_keyword(declare):
    @declare
    def describe(context: JobContext, *, word: str) -> str:
        return f"{word} {context.id}"

    assert describe(context=JobContext(id=7, name="a"), word="job") == "job 7"


def test_contexts_with_the_same_values_are_equal():
    assert JobContext(id=1, name="a") == JobContext(id=1, name="a")
    assert JobContext(id=1, name="a") != JobContext(id=1, name="a", attempt=2)
    assert len({JobContext(id=1, name="a"), JobContext(id=1, name="a")}) == 1
