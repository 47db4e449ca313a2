"""What a repair of one workflow will do: which steps run again, and what has run since.

A *workflow* is a job with steps, and a *repair* is its redrive. A *plain* redrive keeps the stored
steps, and a redrive *from a step* runs that step and all later ones again. A step that has failed
for good has a *recorded failure*: its stored error is raised again in each replay, so a plain
redrive can't get past it. A wait for another job or a batch is stored as a step too.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from django.db.models import Q, QuerySet

from ...conf import get_connection
from ...handler.steps.values import FAILED
from ...models import ActiveJob, CompletedJob
from ...models.jobs import BaseJob
from ...models.steps import JobStep, is_unfinished, unreached_steps
from ...operations.actions.step_forecasts import HAS_NO_OUTCOME, IS_UNSTORABLE, SAW_CANCELLATION
from ...states import JobStatus
from ...store.execute import JobId
from ...store.gates.hooks import find_hook_jobs
from ...store.steps.step_rows import PATCH
from ...utils.translation import gettext as _
from ..database.findings import format_number
from ..status.remedies import Action, Remedy, remedy
from .steps import steps_of

#: A sentence names this many steps, and counts the others.
_MAX_NAMED_STEPS: Final = 20

_HAS_FINISHED: Final = Q(kind="step", error=None) & ~is_unfinished()


def find_repeated_failure(job: BaseJob) -> JobStep | None:
    """Return the step whose recorded failure has ended a job, and would end it again."""
    if not isinstance(job, CompletedJob) or job.status == JobStatus.COMPLETED:
        return None
    # The worker marks the step whose error ended the job with the number of that claim.
    fatal = steps_of(job).filter(fatal_claim=job.claims).defer("error").first()
    return fatal or _find_outdated_wait(job)


def _find_outdated_wait(job: CompletedJob) -> JobStep | None:
    """Return the last step if it waited for a job or batch that has been redriven since.

    The step has saved that job's old failure, which a replay would see again.
    """
    step = steps_of(job).filter(error=None).exclude(kind=PATCH).defer("result").last()
    if step is None or step.awaited_id is None or step.finished_at is None or step.timed_out:
        return None
    id_column = "batch_id" if step.kind == "batch" else "pk"
    # A redrive increases a job's generation.
    redriven = {id_column: step.awaited_id, "generation__gt": 0}
    finished_since = CompletedJob.objects.filter(**redriven, completed_at__gt=step.finished_at)
    if finished_since.exists() or ActiveJob.objects.filter(**redriven).exists():
        return step
    return None


def explain_repeated_failure(job: BaseJob, step: JobStep) -> str:
    """Say why a plain redrive is of no use, and from which step to retry instead."""
    if step.kind != "step":
        text = _(
            "Step '%(step)s' has saved an outdated failure. In the admin, retry from that step."
        )
        return text % {"step": step.name}
    where = _("It failed in step '%(step)s'.") % {"step": step.name}
    advice = _("A plain retry would fail again. In the admin, retry from a step.")
    return " ".join([where, advice, *_describe_later(job, step)])


def advice_on_recorded_failure(job_id: int | None) -> Remedy:
    """Say how to repair jobs like this one, without naming its steps, which alerts leave out."""
    text = _(
        "A plain retry would fail again, because a step's failure is recorded. Fix the cause, "
        "then retry each job in the admin from the first step that was undone, or else from the "
        "failed step. For its steps: `manage.py pgjobs_why %(id)d`"
    )
    advice = remedy(text, id=job_id)
    return advice.applied_by(Action.REDRIVE_FROM_STEP, id=job_id)


def describe_retry(job: BaseJob) -> list[str]:
    """Say what a plain redrive does to a workflow. The list is empty for a job without steps."""
    steps = steps_of(job)
    if not steps.exists():
        return []
    repeated = find_repeated_failure(job)
    return [
        *([explain_repeated_failure(job, repeated)] if repeated else []),
        *_describe_steps(
            _("Steps that will run again (%(count)s): %(names)s."),
            steps.filter(is_unfinished() & ~SAW_CANCELLATION),
        ),
        *warn_of_repeats(job),
        *_describe_kept(steps),
        *describe_hooks(job),
    ]


def describe_retry_from(job: BaseJob, step: JobStep) -> list[str]:
    """Say what a redrive from a step runs again, and what it keeps."""
    later_steps = steps_of(job).filter(position__gte=step.position)
    repeated = find_repeated_failure(job)
    warnings = []
    if repeated and repeated.position < step.position:
        text = _("This would fail again, because step '%(step)s' keeps its recorded failure.")
        warnings.append(text % {"step": repeated.name})
    return [
        *warnings,
        *_describe_steps(
            _("Steps that will run again (%(count)s): %(names)s."),
            steps_of(job).filter(Q(position__gte=step.position) | is_unfinished()),
        ),
        *_describe_later(job, step),
        *warn_of_repeats(job),
        *_describe_kept(steps_of(job).exclude(name__in=later_steps.values("name"))),
        *describe_hooks(job),
    ]


def warn_of_repeats(job: BaseJob) -> Iterator[str]:
    """Name the steps that any redrive calls again, although they may have done their work."""
    steps = steps_of(job)
    unstorable = _(
        "The call in step %(names)s has succeeded, but its result couldn't be stored. A retry "
        "calls it again, so first change the step to return a plain value and to skip work that "
        "is done."
    )
    unknown = _(
        "Step %(names)s must not run twice and was started, but its outcome is unknown. A retry "
        "calls it again, so first check whether it has had its effect. If it has, change the "
        "step to skip work that is done."
    )
    cancelled = _(
        "Step %(names)s has max_attempts=1 and saw a cancellation, so its outcome is unknown. A "
        "plain retry stops there. Check whether it has had its effect, and change the step to "
        "skip work that is done. Then retry from that step."
    )
    stopped = _(
        "Step %(names)s has stopped early for a cancellation. A retry runs it again from its "
        "start."
    )
    yield from _describe_steps(unstorable, steps.filter(IS_UNSTORABLE))
    yield from _describe_steps(unknown, steps.filter(HAS_NO_OUTCOME & ~SAW_CANCELLATION))
    yield from _describe_steps(cancelled, steps.filter(HAS_NO_OUTCOME & SAW_CANCELLATION))
    yield from _describe_steps(stopped, steps.filter(stopped_early=True))


def describe_hooks(job: BaseJob) -> Iterator[str]:
    """Name the latest on_failure job of a workflow that has finished steps."""
    if not steps_of(job).filter(result__isnull=False).exists():
        return
    if hook_id := max(find_hook_jobs(get_connection(), [JobId(job.pk)]), default=None):
        is_unfinished_hook = ActiveJob.objects.filter(pk=hook_id).exists()
        text = (
            _("Its on_failure job #%(job)d has not finished, and a retry doesn't stop it.")
            if is_unfinished_hook
            else _("Its on_failure job #%(job)d has already run.")
        )
        advice = _("If that undoes a finished step, retry from that step.")
        yield f"{text % {'job': hook_id}} {advice}"


def describe_unreached(job: BaseJob) -> Iterator[str]:
    """Name the unfinished steps that a job's handler has returned without reaching."""
    steps = unreached_steps().filter(job_id=job.pk).order_by("position")
    text = _("The handler returned without reaching the unfinished step %(names)s.")
    advice = _(
        "Check whether that work is still needed. To make a replay take the same path, read rows "
        "that can change in a step. To end early on purpose, call "
        "context.skip_unfinished_steps() before returning."
    )
    for sentence in _describe_steps(text, steps):
        yield f"{sentence} {advice}"


def _describe_later(job: BaseJob, step: JobStep) -> Iterator[str]:
    """Name the steps after ``step`` that have already finished."""
    later = steps_of(job).filter(_HAS_FINISHED, position__gt=step.position)
    text = _("Later steps that have already run (%(count)s): %(names)s.")
    if steps_of(job).filter(position__lt=step.position).exists():
        text += " " + _(
            "If one of them has undone an earlier step, retry from the first step that was undone."
        )
    return _describe_steps(text, later)


def _describe_kept(steps: QuerySet[Any]) -> Iterator[str]:
    """Name the steps among these whose stored result or error a redrive keeps."""
    finished = _("Finished steps that will not run again (%(count)s): %(names)s.")
    failed = _("Failed steps that will raise their recorded error again (%(count)s): %(names)s.")
    yield from _describe_steps(finished, steps.filter(_HAS_FINISHED))
    yield from _describe_steps(failed, steps.filter(result=FAILED))


def _describe_steps(text: str, steps: QuerySet[Any]) -> Iterator[str]:
    """Yield the sentence with the steps' ``count`` and ``names``, unless there are none."""
    names: Sequence[str] = list(steps.values_list("name", flat=True))
    if names:
        quoted = [f"'{name}'" for name in names[:_MAX_NAMED_STEPS]]
        if len(names) > _MAX_NAMED_STEPS:
            quoted.append("…")
        yield text % {"count": format_number(len(names)), "names": ", ".join(quoted)}
