"""What a job's steps add to its page.

A *workflow* is a job whose handler has steps. They decide its headline, which of its errors is
still current, and whether to offer a retry from a step. ``detail_page`` reads a ``Workflow`` for
every job; that of a job without steps adds nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from django.http import HttpRequest

from ...models import ActiveJob, CompletedJob, JobAttempt
from ...models.steps import JobStep
from ...monitoring.jobs import repairs
from ...monitoring.jobs.steps import (
    find_failed_step,
    find_step_retries,
    find_wait,
    unread_messages,
)
from ...states import JobStatus
from ...utils.translation import gettext as _
from ..common.pagers import Paged
from ..jobs.headlines import Headline, step_retry_headline, wait_headline
from ..jobs.lists import State, list_state
from .actions import REDRIVE_FROM
from .timeline import TimelineRow, action_url, read_timeline


@dataclass(frozen=True, slots=True)
class Workflow:
    """A job with its steps, of which it may have none.

    Attributes:
        rows: Its steps and unread messages.
        wait: The wait that it is suspended at.
        retried_step: The step whose next try it waits for.
        repeated_failure: The step whose recorded failure a plain redrive would only raise again.
        notes: What it has left undone, and what a redrive would repeat, if it has finished.
    """

    job: ActiveJob | CompletedJob
    rows: Paged[TimelineRow]
    wait: JobStep | None = None
    retried_step: JobStep | None = None
    repeated_failure: JobStep | None = None
    notes: list[str] = field(default_factory=list)

    @property
    def has_steps(self) -> bool:
        """Whether the job has reached a step."""
        return any(row.is_step for row in self.rows)

    @property
    def state(self) -> State:
        """The state whose list has the job."""
        is_waiting = self.wait is not None
        is_retrying = self.retried_step is not None
        return list_state(self.job.status, is_waiting=is_waiting, is_retrying_step=is_retrying)

    def headline(self) -> Headline | None:
        """Return the headline of a job that is at a wait or in a step's backoff."""
        if self.wait:
            return wait_headline(self.job, self.wait)
        return step_retry_headline(self.job, self.retried_step) if self.retried_step else None

    def find_fatal_step(self) -> JobStep | None:
        """Return the step whose failure has made the job dead, if any."""
        if self.job.status != JobStatus.DEAD or not self.has_steps:
            return None
        if self.repeated_failure and self.repeated_failure.kind == "step":
            return self.repeated_failure
        step = find_failed_step(self.job)
        # A failure that the handler caught before continuing is saved with a result.
        if step and step.result is None and step.claim == self.job.claims:
            return step
        return None

    def url_to_choose_step(self, request: HttpRequest) -> str:
        """Return the URL of the page that chooses a step to retry from.

        It is empty unless a plain retry would repeat the failure and the user may retry the job.
        """
        if self.repeated_failure is None or REDRIVE_FROM.refusal(self.job):
            return ""
        return action_url(request, self.job, REDRIVE_FROM)

    def find_unresolved(self, errors: Sequence[JobAttempt]) -> JobAttempt | None:
        """Return an unsuccessful job's last error, unless the job has made progress since."""
        job = self.job
        if not errors or job.status in {JobStatus.COMPLETED, JobStatus.CANCELLED}:
            return None
        last = errors[-1]
        is_from_latest_claim = last.claim == job.claims
        if job.status == JobStatus.DEAD or is_from_latest_claim:
            return last
        has_advanced = any(row.has_advanced_since(last.finished_at) for row in self.rows)
        return None if self.wait or has_advanced else last


def read_workflow(request: HttpRequest, job: ActiveJob | CompletedJob) -> Workflow:
    """Read a job's steps, and what follows from them."""
    rows = read_timeline(request, job)
    if not rows:
        return Workflow(job, rows)
    if isinstance(job, ActiveJob):
        wait = find_wait(job)
        return Workflow(job, rows, wait=wait, retried_step=find_step_retries([job]).get(job.pk))
    notes = [*repairs.describe_unreached(job)]
    if repeated_failure := repairs.find_repeated_failure(job):
        notes.append(repairs.explain_repeated_failure(job, repeated_failure))
    if job.status != JobStatus.COMPLETED:
        notes += repairs.warn_of_repeats(job)
    elif unread_messages(job).exists():
        notes.append(_("It has completed without receiving the messages that are marked unread."))
    return Workflow(job, rows, repeated_failure=repeated_failure, notes=notes)
