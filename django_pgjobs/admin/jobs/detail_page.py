"""The page of one job: its state, why it's waiting, and its timeline of attempts and redrives."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Final, NamedTuple

from django.core.exceptions import PermissionDenied
from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponse
from django.utils import timezone

from ...arguments.codec import Typed
from ...arguments.payloads import decode_stored, not_stored_reason
from ...arguments.typed_text import display
from ...celery.display import format_json_value, show_call
from ...celery.messages import find_task_id, read_call
from ...conf import get_connection, get_settings
from ...definitions.files import referenced_files
from ...definitions.privacy.encryption import stored_arguments
from ...definitions.privacy.masking import mask, mask_arguments, show_arguments
from ...definitions.registry import registry
from ...exceptions import EncryptionKeyMissing, UndecodablePayload
from ...handler.encryption import CURSOR, RESULT, show_log
from ...handler.inspections import Inspection, read_inspection
from ...handler.typed_results import result_data_for_display
from ...models import ActiveJob, CompletedJob, JobAttempt, JobCursor, JobWorker
from ...models.jobs import id_of_completing_job
from ...monitoring.database.findings import format_number
from ...monitoring.diagnosis import Condition, diagnose_row
from ...monitoring.jobs import restarts
from ...monitoring.jobs.lock_waits import explain_lock_wait
from ...monitoring.jobs.obstacles import attempts_of
from ...monitoring.jobs.output import show_output
from ...monitoring.jobs.tracebacks import Frame, count_frames, own_frames
from ...monitoring.tenant_keys import tenant_labels_for_jobs
from ...operations.access.actors import display_message, has_permission
from ...operations.access.tenants import tenant_scope
from ...operations.actions.cloning import options_of_copy
from ...schema.job_meta import DATA, TAGS
from ...states import EXPECTED_FINGERPRINT, FINAL, JobStatus
from ...store.monitoring.jobs import UsualTime, find_lock_holder, find_query
from ...store.monitoring.server import read_only
from ...utils.translation import gettext as _
from ..common.base import ExtraPagesAdmin, may_see_payloads
from ..common.links import admin_url, parse_url_id
from ..common.markup import short_class_name
from ..common.pagers import Paged, Pager
from ..common.timeouts import with_timeout
from ..confirmations.bulk import REDRIVE
from ..overview.fixes import fix_for_job
from ..overview.hosts import workers_with_liveness
from ..steps.timeline import TimelineRow, send_url
from ..steps.workflow import Workflow, read_workflow
from .actions import actions_for_job
from .clone_form import CloneForm
from .code import format_enqueue_code
from .columns import error_text, progress_bar
from .counts import Count, count_jobs
from .facts import find_usual_times
from .headlines import is_task_retry, job_headline
from .list_page import TITLES
from .relatives import find_clones, find_schedule, link_jobs, read_relatives
from .tables import find_visible_job, visible_jobs

#: Attempts per page, counting from the newest.
ATTEMPTS_SHOWN: Final = 100

#: Arguments with more characters than this in all are cut, to this number and length.
_MAX_ARGUMENTS_LENGTH: Final = 65_536
_CUT_ARGUMENTS_SHOWN: Final = 50
_CUT_LENGTH: Final = 1_000

#: The number of finished jobs with the same name that the typical run time is based on.
_USUAL_SAMPLE_SIZE: Final = 1_000

#: The state whose color an attempt's outcome gets. Other outcomes get the color of ``failed``.
_OUTCOME_COLORS: Final = {
    "released": "retryable",
    "snoozed": "retryable",
    "cancelled": "cancelled",
}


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
class HandlerState:
    """What a job's worker has reported about its handler.

    Attributes:
        inspection: None until the worker has answered.
        frames: The frames that are in the project's own code.
        count: The total number of frames.
        is_live: Whether the worker is still asked to report.
    """

    inspection: Inspection | None
    frames: list[Frame]
    count: int
    is_live: bool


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


class _Explanation(NamedTuple):
    """Why a job isn't running or, if it is, why it may be stuck.

    Attributes:
        reasons: Sentences for the headline.
        conditions: What an unfinished job has to meet before it can start.
        is_restarted: The job's unique key was enqueued again while it was being cancelled.
    """

    reasons: list[str]
    conditions: list[Condition]
    is_restarted: bool


def show_job(page: ExtraPagesAdmin, request: HttpRequest, object_id: str) -> HttpResponse:
    """Show a job from either table. ``?claim=`` selects the attempt whose error is shown.

    Raises:
        PermissionDenied: The user may not view either table.
    """
    if not visible_jobs(page.admin_site, request):
        raise PermissionDenied
    job = find_visible_job(page.admin_site, request, parse_url_id(object_id) or 0)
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
    # Oldest first.
    attempts = newest[::-1]
    tenants = tenant_scope(request.user)
    is_running = job.status == JobStatus.RUNNING
    explanation = _explain_state(job, tenants, shows_payloads=shows_payloads)
    explanation = _with_job_links(explanation, page, request, job)
    # Typical run times are based on the jobs of all tenants.
    usual_run_time = _read_usual_run_time(job) if tenants is None else None
    actions = actions_for_job(
        job,
        request,
        is_suspended=wait is not None,
        has_steps=workflow.has_steps,
        repeats_failure=workflow.repeated_failure is not None,
        is_restarted=explanation.is_restarted,
    )
    events = _list_events(workflow, attempt_page, shows_payloads=shows_payloads)
    return page.render(
        request,
        "pgjobs/job.html",
        title=str(job),
        crumb=str(job.pk),
        parents=[(TITLES[workflow.state], _list_url(request, job, status=workflow.state.value))],
        job=job,
        tenant_names=tenant_labels_for_jobs([job], shows_payloads=shows_payloads),
        headline=workflow.headline()
        or job_headline(
            job,
            attempts,
            usual_run_time,
            explanation.reasons,
            shows_payloads=shows_payloads,
            fatal_step=workflow.find_fatal_step(),
        ),
        acts=list(actions),
        step_notes=workflow.notes,
        choose_step_url=workflow.url_to_choose_step(request),
        wait=wait,
        steps=workflow.rows,
        output=output,
        send_url=send_url(request, job, wait),
        fix=fix_for_job(job, request),
        bar=progress_bar(job) if isinstance(job, ActiveJob) else "",
        conditions=explanation.conditions,
        others=_count_dead_with_same_error(page, request, job),
        failure=_read_failure(
            workflow, attempt_page[::-1], request.GET.get("claim"), shows_payloads=shows_payloads
        ),
        query=find_query(connection, job.pk) if shows_payloads and is_running else None,
        handler=_read_running_handler(job) if shows_payloads else None,
        events=_link_workers(request, events),
        shows_workers=tenants is None,
        attempts=attempt_page,
        log_note=explain_missing_log(job, attempts) if shows_payloads else "",
        schedule=find_schedule(page.admin_site, request, job),
        cursor=saved_cursor and CURSOR.show(job.pk, saved_cursor.cursor),
        clones=find_clones(job, tenants),
        relatives=read_relatives(page.admin_site, request, job),
        shows_payloads=shows_payloads,
        **(_payload_context(job) if shows_payloads else {}),
    )


def _explain_state(
    job: ActiveJob | CompletedJob, tenants: frozenset[int] | None, *, shows_payloads: bool
) -> _Explanation:
    """Explain a job's state. ``tenants`` are those that the user may see; None means all."""
    is_running = job.status == JobStatus.RUNNING
    diagnosis = None
    if job.status not in FINAL and not is_running:
        diagnosis = diagnose_row(job, shows_errors=shows_payloads, tenants=tenants)
    restart_warning = restarts.warn_of_restart(job)
    completion = restarts.describe_predecessor(job) or restarts.describe_late_cancellation(job)
    reasons = diagnosis.reasons if diagnosis else [*completion, *restart_warning]
    if is_running:
        reasons = _explain_stuck(job, is_limited=tenants is not None)
    conditions = diagnosis.conditions if diagnosis else []
    return _Explanation(reasons, conditions, is_restarted=bool(restart_warning))


def _explain_stuck(job: ActiveJob | CompletedJob, *, is_limited: bool) -> list[str]:
    """Say if a running job's worker is unresponsive, or else if the job waits for a lock."""
    lock_holder = find_lock_holder(get_connection(), job.pk)
    lock_reasons = explain_lock_wait(job.pk, lock_holder, is_limited=is_limited)
    if workers_with_liveness().filter(pk=job.locked_by, is_unresponsive=True).exists():
        return [
            _(
                "Its worker is unresponsive. Unless the worker recovers, the job will run again "
                "when its lease expires."
            )
        ]
    return lock_reasons


def _with_job_links(
    explanation: _Explanation,
    page: ExtraPagesAdmin,
    request: HttpRequest,
    job: ActiveJob | CompletedJob,
) -> _Explanation:
    """Turn each mention of another job, such as "#23", into a link."""
    texts = list(explanation.reasons)
    for condition in explanation.conditions:
        texts += condition.reasons
    add_links = link_jobs(page.admin_site, request, job, texts)
    return explanation._replace(
        reasons=[add_links(reason) for reason in explanation.reasons],
        conditions=[
            replace(condition, reasons=[add_links(reason) for reason in condition.reasons])
            for condition in explanation.conditions
        ],
    )


def _read_running_handler(job: ActiveJob | CompletedJob) -> HandlerState | None:
    """Return the stack and log of a running job, or None if nobody has asked for them."""
    if not (isinstance(job, ActiveJob) and job.status == JobStatus.RUNNING):
        return None
    inspection = read_inspection(job)
    is_live = job.inspect_until is not None and job.inspect_until > timezone.now()
    if inspection is None and not is_live:
        return None
    stack = inspection.stack if inspection else ""
    return HandlerState(inspection, own_frames(stack), count_frames(stack), is_live)


def _read_usual_run_time(job: ActiveJob | CompletedJob) -> UsualTime | None:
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
        text=": ".join(filter(None, (short_class_name(attempt.error_class), message))),
        frames=own_frames(text),
        traceback=text if shows_payloads else None,
        count=count_frames(text),
        claim=attempt.claim,
        release=attempt.release,
    )


def _count_dead_with_same_error(
    page: ExtraPagesAdmin, request: HttpRequest, job: ActiveJob | CompletedJob
) -> dict[str, Any] | None:
    """Return the number of other jobs that died of the same error, with links to them."""
    if isinstance(job, ActiveJob) or job.status != JobStatus.DEAD or not job.fingerprint:
        return None
    if job.fingerprint == EXPECTED_FINGERPRINT:
        # All expected errors share this fingerprint.
        return None
    dead = visible_jobs(page.admin_site, request)[CompletedJob].filter(
        status=JobStatus.DEAD, fingerprint=job.fingerprint
    )
    count = with_timeout(lambda: count_jobs(dead.order_by(), roughly=True))
    if count is None or count.jobs <= 1:
        return None
    values = {"status": "dead", "fingerprint": job.fingerprint}
    # Leave out this job, unless the count is only a lower bound.
    others = count if count.is_cut else Count(count.jobs - 1)
    redrive_url = None
    if has_permission(request.user, REDRIVE.permission):
        redrive_url = admin_url(request, "completedjob", REDRIVE.name, **values)
    return {
        "count": others.jobs,
        "text": str(others),
        "url": _list_url(request, job, status="dead", q=f"fingerprint:{job.fingerprint}"),
        "redrive": redrive_url,
    }


def _payload_context(job: ActiveJob | CompletedJob) -> dict[str, Any]:
    """Return the context that requires the permission to view payloads."""
    meta = job.meta or {}
    context: dict[str, Any] = {
        "tags": meta.get(TAGS, ()),
        "meta": mask(meta.get(DATA) or {}),
        "task_id": find_task_id(meta),
    }
    if isinstance(job, CompletedJob):
        context["message"] = display_message(job.error_message)
        # Why the result wasn't stored, or None if it was.
        context["unkept"] = not_stored_reason(job.result)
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
        texts = [(format_json_value(name), format_json_value(value)) for name, value in pairs]
    else:
        texts = [(name, display(value)) for name, value in masked.items()]
    context["files"] = list(files.items())
    if sum(len(name) + len(text) for name, text in texts) > _MAX_ARGUMENTS_LENGTH:
        # The code and the clone form would each repeat the whole text.
        return context | {"arguments": _shorten_arguments(texts), "are_arguments_cut": True}
    if not context["task_id"]:
        context["code"] = None if files else _enqueue_code(job, arguments)
        context["clone_form"] = CloneForm(job) if definition else None
    return context | {"arguments": texts}


def _shorten_arguments(texts: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Return the first arguments, with only the start and the length of each long text."""

    def shorten(text: str) -> str:
        if len(text) <= _CUT_LENGTH:
            return text
        length = _("%(count)s characters") % {"count": format_number(len(text))}
        return f"{text[:_CUT_LENGTH]}… ({length})"

    return [(shorten(name), shorten(text)) for name, text in texts[:_CUT_ARGUMENTS_SHOWN]]


def _enqueue_code(job: ActiveJob | CompletedJob, arguments: dict[str, Any]) -> str | None:
    """Return Python code that enqueues the job again.

    Return None if it would reveal a masked value, if an argument is an object that is rebuilt
    from its annotation, or if the job's schema would convert the arguments a second time.
    """
    definition = registry.load(job.job_name)
    if definition is not None and definition.schema is not None:
        return None
    try:
        options = options_of_copy(job)
    except UndecodablePayload:
        return None
    has_objects = Typed in map(type, arguments.values())
    if has_objects or mask(options) != options:
        return None
    if mask_arguments(job.job_name, arguments) != arguments:
        return None
    return format_enqueue_code(job.job_name, definition, arguments, **options)


def explain_missing_log(job: ActiveJob | CompletedJob, attempts: Sequence[JobAttempt]) -> str:
    """Return a note if the last attempt that ended has no log. ``attempts`` are oldest first."""
    # A successful attempt's log is in the job's own row.
    last: CompletedJob | JobAttempt | None = attempts[-1] if attempts else None
    has_completed = False
    if isinstance(job, CompletedJob) and job.status == JobStatus.COMPLETED:
        last = job
        has_completed = True
    if last is None or last.log or job.status == JobStatus.RUNNING:
        return ""
    definition = registry.load(job.job_name)
    job_setting = definition and definition.keep_logs
    keep_logs = job_setting or get_settings().keep_logs
    setting = '@job(keep_logs="{}")' if job_setting else 'PGJOBS["KEEP_LOGS"] = "{}"'
    if keep_logs == "none" or (keep_logs == "failed" and has_completed):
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
        return display(decode_stored(result_data_for_display(result)))
    except UndecodablePayload:
        return str(result)


def _list_events(
    workflow: Workflow, attempt_page: Paged[JobAttempt], *, shows_payloads: bool
) -> list[Event]:
    """Return the events for one page of a job's attempts, oldest first.

    ``attempt_page`` has the newest attempt first. Only the page with the latest attempts ends with
    the job's current state, and not even that one if the job is suspended at a wait.
    """
    job = workflow.job
    is_newest = not attempt_page.previous
    attempts = attempt_page[::-1]
    events = list(
        _past_events(
            job, attempts, workflow.rows, is_newest=is_newest, shows_payloads=shows_payloads
        )
    )
    if is_newest and not workflow.wait:
        events += _last_events(job, shows_payloads=shows_payloads)
    return events


def _past_events(
    job: ActiveJob | CompletedJob,
    attempts: Sequence[JobAttempt],
    steps: Sequence[TimelineRow],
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
        if is_task_retry(job, attempt):
            text = _("the task asked for a retry")
        else:
            text = _("attempt %(attempt)d %(outcome)s") % values
        has_killed_job = is_newest and job.status == JobStatus.DEAD and attempt is attempts[-1]
        color = "dead" if has_killed_job else _OUTCOME_COLORS.get(outcome, "failed")
        yield Event(
            attempt.started_at,
            text,
            color,
            detail=error_text(attempt, shows_payloads=shows_payloads),
            took=attempt.duration,
            worker=attempt.worker_id,
            claim=attempt.claim if attempt.error_class else None,
            log=show_log(job.pk, attempt.log) if shows_payloads else None,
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
        case CompletedJob() if id_of_completing_job(job):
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
    """Add the URL of each worker that still exists, if the user may view workers."""
    ids = {event.worker for event in events if event.worker}
    if not (ids and has_permission(request.user, "django_pgjobs.view_jobworker")):
        return events
    urls = {
        worker: admin_url(request, "jobworker", "change", worker)
        for worker in JobWorker.objects.filter(pk__in=ids).values_list("pk", flat=True)
    }
    return [replace(event, worker_url=urls.get(event.worker, "")) for event in events]
