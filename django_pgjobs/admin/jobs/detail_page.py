"""The page of one job: its state, why it's waiting, and its history."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Final

from django.core.exceptions import PermissionDenied
from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponse

from ...administration.access.actors import display_message, may
from ...administration.access.tenants import tenant_scope
from ...administration.operations.cloning import options_of_copy
from ...celery.display import as_text, show_call
from ...celery.messages import read_call, task_id_of
from ...conf import get_connection, get_settings
from ...definitions.arguments.code import format_enqueue_code
from ...definitions.arguments.codec import Typed
from ...definitions.arguments.encryption import stored_arguments
from ...definitions.arguments.files import referenced_files
from ...definitions.arguments.masking import mask, mask_arguments, show_arguments
from ...definitions.arguments.payloads import decode_stored, unkept_reason
from ...definitions.arguments.typed_text import display
from ...definitions.attempts.encryption import CURSOR, RESULT, show_log
from ...definitions.attempts.typed_results import unwrapped
from ...definitions.registry import registry
from ...exceptions import EncryptionKeyMissing, UndecodablePayload
from ...models import ActiveJob, CompletedJob, JobAttempt, JobCursor, JobWorker
from ...models.jobs import completed_by
from ...observability.diagnosis import diagnose_row
from ...observability.jobs.lock_waits import explain_lock_wait
from ...observability.jobs.obstacles import attempts_of
from ...observability.jobs.output import show_output
from ...observability.jobs.restarts import describe_predecessor, warn_of_restart
from ...observability.jobs.tracebacks import Frame, count_frames, own_frames
from ...observability.tenant_keys import names_of_jobs
from ...schema.job_meta import DATA, TAGS
from ...states import EXPECTED, FINAL, JobStatus
from ...store.monitoring.jobs import UsualTime, find_lock_holder, find_query
from ...store.monitoring.server import read_only
from ...translation import gettext as _
from ..common.base import LinkedAdmin, may_see_payloads
from ..common.links import admin_url, id_in
from ..common.markup import short_class
from ..common.pagers import Pager
from ..common.timeouts import with_timeout
from ..confirmations.bulk import REDRIVE
from ..overview.fixes import fix_for_job
from ..overview.hosts import workers_with_liveness
from ..steps.timeline import Row, send_url
from ..steps.workflow import Workflow, read_workflow
from .actions import actions_for_job
from .clone_form import CloneForm
from .columns import error_text, progress_bar
from .counts import Count, count_jobs
from .facts import find_usual_times
from .handler_state import read_handler_state
from .headlines import is_task_retry, job_headline
from .list_page import TITLES
from .relatives import find_schedule, link_jobs, read_relatives
from .tables import find_visible_job, visible_jobs

#: Attempts per page, counting from the newest.
ATTEMPTS_SHOWN: Final = 100

#: The number of finished jobs with the same name that the typical run time is based on.
_USUAL_SAMPLE_SIZE: Final = 1_000

#: The state whose color an attempt's outcome gets. Other outcomes get the color of ``failed``.
_COLORS: Final = {"released": "retryable", "snoozed": "retryable", "cancelled": "cancelled"}


@dataclass(frozen=True, slots=True)
class Failure:
    """The error of one attempt.

    Attributes:
        text: The error class, and the message if the user may see payloads.
        frames: The frames that are in the project's own code.
        traceback: The full traceback, or None if the user may not see payloads.
        count: The total number of frames.
        claim: The attempt's claim number.
        release: The release that the attempt ran, or empty if the project doesn't set one.
    """

    text: str
    frames: list[Frame]
    traceback: str | None
    count: int
    claim: int
    release: str


@dataclass(frozen=True, slots=True)
class Event:
    """A past or upcoming event in a job's timeline.

    Attributes:
        at: The time.
        text: The description.
        color: The state whose color to use, or empty for plain text.
        detail: A second line of text.
        took: The attempt's duration.
        worker: The id of the worker that ran the attempt.
        worker_url: Its page, if it is still running and the user may see it.
        claim: The attempt's claim number, if it has an error to link to.
        log: The handler's log, or None if the user may not see payloads.
    """

    at: datetime | None
    text: str
    color: str = ""
    detail: str = ""
    took: timedelta | None = None
    worker: str = ""
    claim: int | None = None
    log: str | None = None
    worker_url: str = ""


def show_job(page: LinkedAdmin, request: HttpRequest, object_id: str) -> HttpResponse:
    """Show a job from either table. ``?claim=`` selects the attempt whose error is shown.

    Raises:
        PermissionDenied: The user may not view either table.
    """
    if not visible_jobs(page.admin_site, request):
        raise PermissionDenied
    job = find_visible_job(page.admin_site, request, id_in(object_id) or 0)
    if job is None:
        redirect = page._get_obj_does_not_exist_redirect  # type: ignore[attr-defined]
        gone: HttpResponse = redirect(request, page.opts, object_id)
        return gone
    shows_payloads = may_see_payloads(request)
    # Read the attempts, cursor, output and steps in one snapshot.
    connection = get_connection()
    with read_only(connection):
        history = _newest_attempts(job, shows_payloads=shows_payloads)
        attempt_page = Pager(request, ATTEMPTS_SHOWN, "attempts").read(history)
        # The headline needs the newest attempts, even if the user has paged back to older ones.
        newest = list(history[:ATTEMPTS_SHOWN]) if attempt_page.previous else attempt_page
        saved_cursor = JobCursor.objects.filter(pk=job.pk).first() if shows_payloads else None
        output = show_output(job) if shows_payloads and job.claims else None
        workflow = read_workflow(request, job)
    wait = workflow.wait
    steps = workflow.rows
    attempts = newest[::-1]
    status = JobStatus(job.status)
    tenants = tenant_scope(request.user)
    is_running = status == JobStatus.RUNNING
    awaits_attempt = status not in FINAL and not is_running
    # Collect the reasons why the job isn't running or, if it is, why it may be stuck.
    diagnosis = (
        diagnose_row(job, shows_errors=shows_payloads, tenants=tenants) if awaits_attempt else None
    )
    # Not empty if the job's unique key was enqueued again while the job was being cancelled.
    restart_warning = warn_of_restart(job)
    reasons = diagnosis.reasons if diagnosis else [*describe_predecessor(job), *restart_warning]
    if is_running:
        lock_holder = find_lock_holder(connection, job.pk)
        reasons = explain_lock_wait(job.pk, lock_holder, is_limited=tenants is not None)
    if (
        is_running
        and workers_with_liveness().filter(pk=job.locked_by, is_unresponsive=True).exists()
    ):
        reasons = [
            _(
                "Its worker is unresponsive. Unless the worker recovers, the job will run again "
                "when its lease expires."
            )
        ]
    conditions = diagnosis.conditions if diagnosis else []
    texts = [*reasons, *(reason for condition in conditions for reason in condition.reasons)]
    add_links = link_jobs(page.admin_site, request, job, texts)
    reasons = [add_links(reason) for reason in reasons]
    # Typical run times are based on the jobs of all tenants.
    usual_run_time = _read_usual(job) if tenants is None else None
    actions = actions_for_job(
        job,
        request,
        is_suspended=wait is not None,
        has_steps=workflow.has_steps,
        repeats_failure=workflow.repeated is not None,
        is_restarted=bool(restart_warning),
    )
    # Build the timeline. Only its newest page ends with the job's current state.
    events = list(
        _past_events(
            job,
            attempt_page[::-1],
            steps,
            is_newest=not attempt_page.previous,
            shows_payloads=shows_payloads,
        )
    )
    if not (wait or attempt_page.previous):
        events += _last_events(job, shows_payloads=shows_payloads)
    return page.render(
        request,
        "pgjobs/job.html",
        title=str(job),
        crumb=str(job.pk),
        parents=[(TITLES[workflow.state], _list_url(request, job, status=workflow.state.value))],
        job=job,
        tenant_names=names_of_jobs([job], shows_payloads=shows_payloads),
        headline=workflow.headline()
        or job_headline(
            job,
            attempts,
            usual_run_time,
            reasons,
            shows_payloads=shows_payloads,
            fatal_step=workflow.find_fatal_step(),
        ),
        acts=list(actions),
        step_notes=workflow.notes,
        choose_step_url=workflow.url_to_choose_step(request),
        wait=wait,
        steps=steps,
        output=output,
        send_url=send_url(request, job, wait),
        fix=fix_for_job(job, request),
        bar=progress_bar(job) if isinstance(job, ActiveJob) else "",
        conditions=[
            replace(condition, reasons=[*map(add_links, condition.reasons)])
            for condition in conditions
        ],
        others=_count_others(page, request, job),
        failure=_read_failure(
            workflow, attempt_page[::-1], request.GET.get("claim"), shows_payloads=shows_payloads
        ),
        query=find_query(connection, job.pk) if shows_payloads and is_running else None,
        handler=read_handler_state(job)
        if shows_payloads and isinstance(job, ActiveJob) and is_running
        else None,
        events=_link_workers(request, events),
        shows_workers=tenants is None,
        attempts=attempt_page,
        log_note=explain_missing_log(job, attempts) if shows_payloads else "",
        schedule=find_schedule(page.admin_site, request, job),
        cursor=saved_cursor and CURSOR.show(job.pk, saved_cursor.cursor),
        relatives=read_relatives(page.admin_site, request, job),
        shows_payloads=shows_payloads,
        **(_private_context(job) if shows_payloads else {}),
    )


def _read_usual(job: ActiveJob | CompletedJob) -> UsualTime | None:
    if job.status not in {JobStatus.RUNNING, JobStatus.COMPLETED}:
        return None
    usual = with_timeout(lambda: find_usual_times({job.job_name}, most=_USUAL_SAMPLE_SIZE))
    return (usual or {}).get(job.job_name)


def _list_url(request: HttpRequest, job: ActiveJob | CompletedJob, **query: Any) -> str:
    return admin_url(request, job._meta.model_name, **query)


def _newest_attempts(job: ActiveJob | CompletedJob, *, shows_payloads: bool) -> QuerySet[Any]:
    """Return the unsuccessful attempts, newest first."""
    hidden = ["traceback"] if shows_payloads else ["traceback", "error_message", "log"]
    return attempts_of([job]).order_by("-claim").defer(*hidden)


def _read_failure(
    workflow: Workflow,
    attempts: Sequence[JobAttempt],
    claim: str | None,
    *,
    shows_payloads: bool,
) -> Failure | None:
    """Return the error of the requested attempt, or else the job's unresolved error."""
    errors = [attempt for attempt in attempts if attempt.error_class]
    chosen = (attempt for attempt in errors if str(attempt.claim) == claim)
    attempt = next(chosen, None) or workflow.find_unresolved(errors)
    if attempt is None:
        return None
    # Filter by the table's real key, because the model's primary key has no index.
    attempt_rows = attempts_of([workflow.job]).filter(claim=attempt.claim)
    text = attempt_rows.values_list("traceback", flat=True)[0] or ""
    message = display_message(attempt.error_message) if shows_payloads else None
    return Failure(
        text=": ".join(filter(None, (short_class(attempt.error_class), message))),
        frames=own_frames(text),
        traceback=text if shows_payloads else None,
        count=count_frames(text),
        claim=attempt.claim,
        release=attempt.release,
    )


def _past_events(
    job: ActiveJob | CompletedJob,
    attempts: Sequence[JobAttempt],
    steps: Sequence[Row],
    *,
    is_newest: bool,
    shows_payloads: bool,
) -> Iterator[Event]:
    """Yield the timeline's events for the enqueue, each of ``attempts``, and each redrive.

    ``attempts`` are oldest first, and ``is_newest`` says that they include the latest one.
    """
    yield Event(job.created_at, _("Enqueued"))
    generation = 0
    for attempt in attempts:
        if attempt.generation > generation:
            generation = attempt.generation
            yield Event(attempt.started_at, _("Retried manually"))
        values = {"attempt": attempt.attempt, "outcome": attempt.get_outcome_display()}
        outcome = attempt.outcome
        # A step's failure and a suspension are both stored as a snooze.
        if outcome == "snoozed" and attempt.fingerprint:
            outcome = "failed"
            values["outcome"] = _("failed in a step")
        elif outcome == "snoozed" and any(row.waits_at(attempt.finished_at) for row in steps):
            values["outcome"] = _("suspended")
        has_killed_job = is_newest and job.status == JobStatus.DEAD and attempt is attempts[-1]
        color = "dead" if has_killed_job else _COLORS.get(outcome, "failed")
        yield Event(
            attempt.started_at,
            _("the task asked for a retry")
            if is_task_retry(job, attempt)
            else _("attempt %(attempt)d %(outcome)s") % values,
            color,
            error_text(attempt, shows_payloads=shows_payloads),
            attempt.duration,
            attempt.worker_id,
            attempt.claim if attempt.error_class else None,
            show_log(job.pk, attempt.log) if shows_payloads else None,
        )
    if is_newest and job.generation > generation:
        yield Event(job.locked_at or job.scheduled_at, _("Retried manually"))


def _last_events(job: ActiveJob | CompletedJob, *, shows_payloads: bool) -> Iterator[Event]:
    """Yield the event for the job's current state, if that has no row among the attempts."""
    values = {"attempt": job.attempt, "next": job.attempt + 1, "most": job.max_attempts}
    worker = job.locked_by or ""
    match job:
        case ActiveJob(status=JobStatus.RUNNING):
            text = _("attempt %(attempt)d running") % values
            yield Event(job.locked_at, text, "running", worker=worker)
        case CompletedJob() if completed_by(job):
            # Another job has done this job's work.
            yield Event(job.completed_at, _("completed without running"), "completed")
        case CompletedJob(status=JobStatus.COMPLETED):
            text = _("attempt %(attempt)d completed") % values
            took = job.completed_at - job.locked_at if job.locked_at else None
            log = show_log(job.pk, job.log) if shows_payloads else None
            yield Event(job.locked_at, text, "completed", took=took, worker=worker, log=log)
        case CompletedJob(status=JobStatus.CANCELLED):
            yield Event(job.completed_at, _("cancelled"), "cancelled")
        case ActiveJob(status=JobStatus.SCHEDULED | JobStatus.FAILED | JobStatus.RETRYABLE):
            yield Event(job.scheduled_at, _("Attempt %(next)d of %(most)d is due") % values)


def _link_workers(request: HttpRequest, events: list[Event]) -> list[Event]:
    ids = {event.worker for event in events if event.worker}
    if not (ids and may(request.user, "django_pgjobs.view_jobworker")):
        return events
    urls = {
        worker: admin_url(request, "jobworker", "change", worker)
        for worker in JobWorker.objects.filter(pk__in=ids).values_list("pk", flat=True)
    }
    return [replace(event, worker_url=urls.get(event.worker, "")) for event in events]


def _count_others(
    page: LinkedAdmin, request: HttpRequest, job: ActiveJob | CompletedJob
) -> dict[str, Any] | None:
    """Return the number of other jobs that died of the same error, with links to them."""
    if isinstance(job, ActiveJob) or job.status != JobStatus.DEAD or not job.fingerprint:
        return None
    if job.fingerprint == EXPECTED:
        # All expected errors share this fingerprint.
        return None
    dead = visible_jobs(page.admin_site, request)[CompletedJob].filter(
        status=JobStatus.DEAD, fingerprint=job.fingerprint
    )
    count = with_timeout(lambda: count_jobs(dead.order_by(), roughly=True))
    if count is None or count.jobs <= 1:
        return None
    values = {"status": "dead", "fingerprint": job.fingerprint}
    others = count if count.is_cut else Count(count.jobs - 1)
    return {
        "count": others.jobs,
        "text": str(others),
        "url": _list_url(request, job, status="dead", q=f"fingerprint:{job.fingerprint}"),
        "redrive": admin_url(request, "completedjob", REDRIVE.name, **values)
        if may(request.user, REDRIVE.permission)
        else None,
    }


def _private_context(job: ActiveJob | CompletedJob) -> dict[str, Any]:
    """Return the context that requires the permission to view payloads."""
    meta = job.meta or {}
    context: dict[str, Any] = {
        "tags": meta.get(TAGS, ()),
        "meta": mask(meta.get(DATA) or {}),
        "task_id": task_id_of(meta),
    }
    if isinstance(job, CompletedJob):
        context["message"] = display_message(job.error_message)
        # Why the result wasn't stored, or None if it was.
        context["unkept"] = unkept_reason(job.result)
        context["result"] = show_result(job)
    try:
        arguments = stored_arguments(job, with_files=False)
    except (EncryptionKeyMissing, UndecodablePayload) as error:
        return context | {"undecodable": str(error), "arguments": []}
    definition = registry.load(job.job_name)
    files = referenced_files(job.payload)
    masked = show_arguments(job.job_name, arguments)
    if context["task_id"]:
        # A Celery task's payload is its message. Show the call that it contains.
        call = read_call(arguments)
        pairs = (show_call(call) if call else masked).items()
        return context | {
            "arguments": [(as_text(name), as_text(value)) for name, value in pairs],
            "files": list(files.items()),
        }
    return context | {
        "arguments": [(name, display(value)) for name, value in masked.items()],
        "files": list(files.items()),
        "code": None if files else _enqueue_code(job, arguments),
        "clone_form": CloneForm(job) if definition else None,
    }


def _enqueue_code(job: ActiveJob | CompletedJob, arguments: dict[str, Any]) -> str | None:
    """Return Python code that enqueues the job again.

    Return None if it would reveal a masked value, or if an argument is an object that is rebuilt
    from its annotation.
    """
    try:
        options = options_of_copy(job)
    except UndecodablePayload:
        return None
    is_plain = Typed not in map(type, arguments.values()) and mask(options) == options
    if not is_plain or mask_arguments(job.job_name, arguments) != arguments:
        return None
    return format_enqueue_code(job.job_name, registry.load(job.job_name), arguments, **options)


def explain_missing_log(job: ActiveJob | CompletedJob, attempts: Sequence[JobAttempt]) -> str:
    """Return a note if the last attempt that ended has no log. ``attempts`` are oldest first."""
    completed_job = (
        job if isinstance(job, CompletedJob) and job.status == JobStatus.COMPLETED else None
    )
    last = completed_job or (attempts[-1] if attempts else None)
    if last is None or last.log or job.status == JobStatus.RUNNING:
        return ""
    definition = registry.load(job.job_name)
    job_setting = definition and definition.keep_logs
    keep_logs = job_setting or get_settings().keep_logs
    setting = '@job(keep_logs="{}")' if job_setting else 'PGJOBS["KEEP_LOGS"] = "{}"'
    if keep_logs == "none" or (keep_logs == "failed" and completed_job):
        text = _("No log was stored. To keep the log of every attempt, set %(setting)s.")
        return text % {"setting": setting.format("all")}
    text = _(
        "No log was stored. %(setting)s keeps what a handler logs at or above the level in "
        "LOGGING, which defaults to WARNING."
    )
    return text % {"setting": setting.format(keep_logs)}


def show_result(job: CompletedJob) -> str | None:
    """Return the result as text, or why it can't be read.

    This doesn't raise if the encryption key is missing, because the job's page must still open.
    """
    if (result := RESULT.show(job.pk, job.result)) is None:
        return None
    try:
        return display(decode_stored(unwrapped(result)))
    except UndecodablePayload:
        return str(result)
