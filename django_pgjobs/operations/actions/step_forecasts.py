"""Warn an operator of what a plain redrive would do to workflows, which are jobs with steps.

A *plain* redrive keeps a job's stored steps. So a step whose failure is recorded fails again, a
finished step doesn't run again, and a step without a stored result is called again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from django.db.models import Q
from django.utils.translation import gettext_noop

from ...conf import get_connection
from ...models.jobs import BaseJob
from ...models.steps import JobStep
from ...store.execute import JobId
from ...store.gates.hooks import find_hook_jobs

REPEATS_FAILURE: Final = gettext_noop(
    "A plain retry would fail again, because a step's failure is recorded. Open the job in the "
    "admin, and retry from a step."
)
REPEATS_CALL: Final = gettext_noop(
    "A step's call has succeeded, but its result couldn't be stored. A retry calls it again."
)
REPEATS_ONCE_ONLY: Final = gettext_noop(
    "A step that must not run twice was started, and its outcome is unknown. A retry calls it "
    "again."
)
STOPS_AT_CANCELLED: Final = gettext_noop(
    "A step with max_attempts=1 saw the cancellation, so a plain retry would stop there. Open the "
    "job in the admin, and retry from that step."
)
REPEATS_STOPPED: Final = gettext_noop(
    "A step has stopped early for a cancellation. A retry runs it again from its start."
)
HOOK_ENQUEUED: Final = gettext_noop(
    "Its on_failure job may have undone finished steps, which a plain retry doesn't run again."
)

#: The call has succeeded, but the job doesn't have its result.
IS_UNSTORABLE: Final = Q(is_unstorable=True, result=None)

#: A step that runs at most once was started, and has neither a result nor an error.
HAS_NO_OUTCOME: Final = Q(started_generation__isnull=False, result=None, error=None) & ~Q(
    is_unstorable=True
)

#: Its function saw a cancellation, so only a redrive from the step calls it again.
SAW_CANCELLATION: Final = Q(saw_cancellation=True)


def notes_on_steps(jobs: Sequence[BaseJob]) -> Iterator[tuple[JobId, str]]:
    """Yield what an operator should know before a plain redrive, with each job's id."""
    claims = {job.pk: job.claims for job in jobs}
    steps = JobStep.objects.filter(job_id__in=claims).order_by("job_id").distinct()
    # A job that has finished steps, and whose on_failure job was enqueued.
    workflows = steps.filter(result__isnull=False).values_list("job_id", flat=True)
    hooks = find_hook_jobs(get_connection(), map(JobId, workflows))
    yield from ((pk, HOOK_ENQUEUED) for pk in sorted(set(hooks.values())))
    # A step whose recorded failure ended the job's latest attempt.
    for pk, claim in steps.filter(fatal_claim__isnull=False).values_list("job_id", "fatal_claim"):
        if claim == claims[pk]:
            yield JobId(pk), REPEATS_FAILURE
    for condition, note in (
        (IS_UNSTORABLE, REPEATS_CALL),
        (HAS_NO_OUTCOME & ~SAW_CANCELLATION, REPEATS_ONCE_ONLY),
        (HAS_NO_OUTCOME & SAW_CANCELLATION, STOPS_AT_CANCELLED),
        (Q(stopped_early=True), REPEATS_STOPPED),
    ):
        ids = steps.filter(condition).values_list("job_id", flat=True)
        yield from ((JobId(pk), note) for pk in ids)
