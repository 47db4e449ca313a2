"""Groups, unique keys, expiry and failure hooks of jobs that have steps."""

from __future__ import annotations

import pytest

from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, run_jobs
from tests.handler.steps.samples import calls, flow

__all__ = ["calls", "flow"]

pytestmark = pytest.mark.django_db


def test_a_suspended_job_keeps_its_group_and_key_and_does_not_expire(flow, calls):
    handler = flow().using(group="g")
    job = handler.using(unique_key="k", expires=60).enqueue()
    handler.enqueue()
    run_jobs()
    advance("1 hour")
    run_jobs()

    assert calls == ["first"]
    assert handler.using(unique_key="k").enqueue().id == job.id
    job.send("answer")
    run_jobs()
    assert calls == ["first", "last", "first"]


@pytest.mark.parametrize("is_redriven", [False, True])
@pytest.mark.parametrize("debounce", [None, 1])
def test_a_job_with_steps_never_gets_other_arguments(flow, is_redriven, debounce):
    handler = flow(unique_by=[], debounce=debounce).using(**{} if debounce else {"replace": True})
    job = handler.enqueue(number=1)
    advance(1)
    run_jobs()
    if is_redriven:
        assert job.cancel()
        assert job.redrive()

    assert handler.enqueue(number=2).id != job.id

    assert ActiveJob.objects.get(pk=job.id).payload == {"number": 1}


def test_a_failure_hook_runs_only_when_the_job_is_dead(flow, declare, calls):
    @declare
    def hook(number: int = 0) -> None:
        calls.append("hook")

    job = flow(max_attempts=1, on_failure=hook).enqueue()
    run_jobs()
    job.send("answer", "fail")
    run_jobs(raise_errors=False)

    assert calls == ["first", "last", "hook"]
