"""What a JobContext shows to handlers."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import ChunkedJob, JobContext
from django_pgjobs.definitions.attempts.context import captured_log
from django_pgjobs.definitions.attempts.logs import AttemptLog

FOR_HANDLERS = {
    *("id", "uid", "name", "queue", "priority", "tenant_id", "worker_id", "database"),
    *("attempt", "max_attempts", "claims", "arguments", "payload_version", "meta"),
    *("is_cancelled", "is_stopping", "time_left", "progress", "write", "flush", "discard_output"),
    *("cursor", "acursor", "save_cursor", "asave_cursor"),
    *("slot", "batch", "parents", "aparents"),
    *("step", "sleep", "receive", "wait_for_job", "wait_for_batch"),
    *("astep", "asleep", "areceive", "await_for_job", "await_for_batch"),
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
