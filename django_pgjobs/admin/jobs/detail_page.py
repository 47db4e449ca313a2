"""The page of a job in every state: what comes next, why, and all that has happened."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

from django.core.exceptions import PermissionDenied
from django.db import connections
from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponse
from django.utils.translation import gettext as _

from ...administration.actors import may
from ...administration.tenants import tenants_of
from ...conf import get_settings
from ...definitions.arguments.code import code_of
from ...definitions.arguments.encryption import stored_arguments
from ...definitions.arguments.files import files_of
from ...definitions.arguments.payloads import decode_stored, unkept_reason
from ...definitions.arguments.typed_text import text_of
from ...definitions.registry import registry
from ...exceptions import EncryptionKeyMissing, UndecodablePayload
from ...models import ActiveJob, CompletedJob, JobCursor
from ...observability.diagnosis import diagnose_row
from ...observability.obstacles import attempts_of
from ...observability.tracebacks import Frame, count_frames, own_frames
from ...states import FINAL, JobStatus
from ...store.bundles import Bundle
from ...store.gates.dependencies import Relative, list_relatives
from ...store.monitoring.state import UsualTime, find_query
from ..common.base import may_see_payloads
from ..common.links import address_of, id_in
from ..common.tenant_names import names_of
from ..common.timeouts import in_time
from ..common.usual_times import add_usual_times
from ..confirmations.bulk import REDRIVE
from ..overview.hosts import workers_with_silence
from ..overview.remedies import remedy_for_job
from .actions import acts_on
from .clone_form import CloneForm
from .columns import error_text, progress_bar, short_class, state_badge
from .counts import Count, Counted, count_all
from .headlines import headline_of
from .list_page import TITLES
from .tables import find_visible_job, visible_jobs

#: Attempts shown, the newest.
ATTEMPTS_SHOWN: Final = 100

#: Finished jobs of the same name from which to tell what is usual.
_USUAL_OF: Final = 1_000

#: Parents shown, and dependents.
_RELATIVES_SHOWN: Final = 20

#: The worst that can be said of an attempt in the colours of states.
_COLOURS: Final = {"released": "retryable", "snoozed": "retryable", "cancelled": "cancelled"}


@dataclass(frozen=True, slots=True)
class Failure:
    """An error, and where in the site's own code it came from.

    Attributes:
        text: class and message; the class alone for who may not see messages.
        frames: of the site's own code.
        traceback: all of it; None for who may not see it.
        count: of all frames.
        claim: of the attempt.
        release: in which it failed; empty if the site names none.
    """

    text: str
    frames: list[Frame]
    traceback: str | None
    count: int
    claim: int
    release: str


@dataclass(frozen=True, slots=True)
class Event:
    """Something that has happened to a job, or will.

    Attributes:
        at: when.
        text: what.
        colour: of a state; empty for plain text.
        detail: more words.
        took: how long.
        worker: whose.
        claim: of an attempt with an error to look at.
        log: what the handler has logged; None for who may not see it.
    """

    at: Any
    text: str
    colour: str = ""
    detail: str = ""
    took: timedelta | None = None
    worker: str = ""
    claim: int | None = None
    log: str | None = None


def show_job(page: Any, request: HttpRequest, object_id: str) -> HttpResponse:
    """Return the page of a job, whichever table it is in by now.

    Args:
        page: the admin of one of the tables.
        request: of the user; it may name a claim, whose error to show.
        object_id: the id, from the address.

    Raises:
        PermissionDenied: the user may see neither table.
    """
    if not visible_jobs(page.admin_site, request):
        raise PermissionDenied
    job = find_visible_job(page.admin_site, request, id_in(object_id) or 0)
    if job is None:
        gone: HttpResponse = page._get_obj_does_not_exist_redirect(request, page.opts, object_id)
        return gone
    shows = may_see_payloads(request)
    bundle = Bundle()
    newest = bundle.rows(_newest_attempts(job, shows_payloads=shows))
    links = bundle.add(list_relatives, job.pk, limit=_RELATIVES_SHOWN)
    saved = bundle.first(JobCursor.objects.filter(pk__in=[job.pk] if shows else []))
    owners = [job.locked_by] if job.status == JobStatus.RUNNING else []
    silent = bundle.first(workers_with_silence().filter(pk__in=owners, is_silent=True).only("pk"))
    attempts = newest()[:ATTEMPTS_SHOWN][::-1]
    for attempt in attempts:
        attempt.text = error_text(attempt, shows_payloads=shows)
    is_waiting = job.status not in {*FINAL, JobStatus.RUNNING}
    tenants = tenants_of(request.user)
    diagnosis = diagnose_row(job, shows_errors=shows, tenants=tenants) if is_waiting else None
    reasons = diagnosis.reasons if diagnosis else []
    if silent():
        reasons = [_("Its worker is silent. If it stays so, the job runs again after its lease.")]
    # It is that of all tenants.
    usual = _read_usual(job) if tenants is None else None
    status = JobStatus(job.status)
    response: HttpResponse = page.render(
        request,
        "pgjobs/job.html",
        title=str(job),
        crumb=str(job.pk),
        parents=[(TITLES[status], _list_of(request, job, status=status.value))],
        job=job,
        tenant_name=names_of([job.tenant_id]).get(job.tenant_id, ""),
        headline=headline_of(job, attempts, usual, reasons, shows_payloads=shows),
        acts=list(acts_on(job, request)),
        remedy=remedy_for_job(job, request),
        bar=progress_bar(job) if isinstance(job, ActiveJob) else "",
        conditions=diagnosis.conditions if diagnosis else [],
        others=_count_others(page, request, job),
        failure=_read_failure(job, attempts, request.GET.get("claim"), shows_payloads=shows),
        query=find_query(_connection(), job.pk) if shows and status == JobStatus.RUNNING else None,
        events=list(_events_of(job, attempts, shows_payloads=shows)),
        shows_workers=tenants is None,
        has_older=len(newest()) > ATTEMPTS_SHOWN,
        cursor=saved() and saved().cursor,
        relatives=_read_relatives(page, request, job, links()),
        shows_payloads=shows,
        **(_private_context(job, request) if shows else {}),
    )
    return response


def _connection() -> Any:
    return connections[get_settings().database]


def _read_usual(job: Any) -> UsualTime | None:
    if job.status not in {JobStatus.RUNNING, JobStatus.COMPLETED}:
        return None
    usual = in_time(add_usual_times(Bundle(), {job.job_name}, most=_USUAL_OF))
    return (usual or {}).get(job.job_name)


def _list_of(request: HttpRequest, job: Any, **query: Any) -> str:
    return address_of(request, job._meta.model_name, **query)


def _newest_attempts(job: Any, *, shows_payloads: bool) -> QuerySet[Any]:
    """Return the newest attempts that did not succeed, one more than are shown."""
    hidden = ["traceback"] if shows_payloads else ["traceback", "error_message", "log"]
    return attempts_of([job]).order_by("-claim").defer(*hidden)[: ATTEMPTS_SHOWN + 1]


def _read_failure(
    job: Any, attempts: Sequence[Any], claim: str | None, *, shows_payloads: bool
) -> Failure | None:
    """Return the error of the attempt that was asked for, or the last of an unsuccessful job."""
    failed = [attempt for attempt in attempts if attempt.error_class]
    chosen = [attempt for attempt in failed if str(attempt.claim) == claim]
    if not chosen and job.status not in {JobStatus.COMPLETED, JobStatus.CANCELLED}:
        chosen = failed[-1:]
    if not chosen:
        return None
    (attempt,) = chosen
    # By the real key: that of the model has no index.
    this = attempts_of([job]).filter(claim=attempt.claim)
    text = this.values_list("traceback", flat=True)[0] or ""
    message = attempt.error_message if shows_payloads else None
    return Failure(
        text=": ".join(filter(None, (short_class(attempt.error_class), message))),
        frames=own_frames(text),
        traceback=text if shows_payloads else None,
        count=count_frames(text),
        claim=attempt.claim,
        release=attempt.release,
    )


def _events_of(job: Any, attempts: Sequence[Any], *, shows_payloads: bool) -> Iterator[Event]:
    yield Event(job.created_at, _("Enqueued"))
    generation = 0
    for attempt in attempts:
        if attempt.generation > generation:
            generation = attempt.generation
            yield Event(attempt.started_at, _("Redriven"))
        known = {"attempt": attempt.attempt, "outcome": attempt.get_outcome_display()}
        is_end = job.status == JobStatus.DEAD and attempt is attempts[-1]
        colour = "dead" if is_end else _COLOURS.get(attempt.outcome, "failed")
        yield Event(
            attempt.started_at,
            _("attempt %(attempt)d %(outcome)s") % known,
            colour,
            attempt.text,
            attempt.duration,
            attempt.worker_id,
            attempt.claim if attempt.error_class else None,
            attempt.log if shows_payloads else None,
        )
    if job.generation > generation:
        yield Event(job.locked_at or job.scheduled_at, _("Redriven"))
    yield from _last_events(job, shows_payloads=shows_payloads)


def _last_events(job: Any, *, shows_payloads: bool) -> Iterator[Event]:
    known = {"attempt": job.attempt, "next": job.attempt + 1, "most": job.max_attempts}
    match job.status:
        case JobStatus.RUNNING:
            text = _("attempt %(attempt)d runs") % known
            yield Event(job.locked_at, text, "running", worker=job.locked_by)
        case JobStatus.COMPLETED:
            text = _("attempt %(attempt)d completed") % known
            took = job.completed_at - job.locked_at if job.locked_at else None
            log = job.log if shows_payloads else None
            worker = job.locked_by or ""
            yield Event(job.locked_at, text, "completed", took=took, worker=worker, log=log)
        case JobStatus.CANCELLED:
            yield Event(job.completed_at, _("cancelled"), "cancelled")
        case JobStatus.SCHEDULED | JobStatus.FAILED | JobStatus.RETRYABLE:
            yield Event(job.scheduled_at, _("Attempt %(next)d of %(most)d") % known)


def _count_others(page: Any, request: HttpRequest, job: Any) -> dict[str, Any] | None:
    """Return how many other jobs are dead of the same error, and where they are."""
    if job.status != JobStatus.DEAD or not job.fingerprint:
        return None
    dead = visible_jobs(page.admin_site, request)[CompletedJob].filter(
        status=JobStatus.DEAD, fingerprint=job.fingerprint
    )
    count = in_time(lambda: count_all({"dead": Counted(dead.order_by(), is_roughly=True)})["dead"])
    if count is None or count.jobs <= 1:
        return None
    values = {"status": "dead", "fingerprint": job.fingerprint}
    others = count if count.is_cut else Count(count.jobs - 1)
    return {
        "count": others.jobs,
        "text": str(others),
        "address": _list_of(request, job, status="dead", q=f"fingerprint:{job.fingerprint}"),
        "redrive": address_of(request, "completedjob", REDRIVE.name, **values)
        if may(request.user, REDRIVE.permission)
        else None,
    }


@dataclass(frozen=True, slots=True)
class ShownRelative:
    """A parent or dependent, with its name and state where the user may see it."""

    link: Relative
    name: str
    badge: str
    address: str


def _read_relatives(
    page: Any, request: HttpRequest, job: Any, links: Sequence[Relative]
) -> list[ShownRelative]:
    ids = [link.id for link in links if not link.is_batch]
    found: dict[int, Any] = {}
    if ids:
        for rows in visible_jobs(page.admin_site, request).values():
            found |= {one.pk: one for one in rows.filter(pk__in=ids).only("job_name", "status")}
    return [
        ShownRelative(
            link,
            found[link.id].job_name if link.id in found else "",
            state_badge(found[link.id].status) if link.id in found else "",
            address_of(request, "jobbatch", "change", link.id)
            if link.is_batch
            else address_of(request, job._meta.model_name, "change", link.id),
        )
        for link in links
    ]


def _private_context(job: Any, request: HttpRequest) -> dict[str, Any]:
    """Return what only those see who may see payloads."""
    meta = job.meta or {}
    context: dict[str, Any] = {
        "tags": meta.get("tags", ()),
        "meta": meta.get("data") or {},
    }
    if isinstance(job, CompletedJob):
        context["message"] = job.error_message
        context["unkept"] = unkept_reason(job.result)
        context["result"] = _text_of(job.result)
    try:
        arguments = stored_arguments(job, with_files=False)
    except (EncryptionKeyMissing, UndecodablePayload) as error:
        return context | {"undecodable": str(error), "arguments": []}
    definition = registry.load(job.job_name)
    files = files_of(job.payload)
    return context | {
        "arguments": [(name, text_of(value)) for name, value in arguments.items()],
        "files": list(files.items()),
        "code": None
        if files
        else code_of(job.job_name, definition, arguments, tenant=job.tenant_id),
        "clone_form": CloneForm(job) if definition else None,
    }


def _text_of(result: Any) -> str | None:
    if result is None:
        return None
    try:
        return text_of(decode_stored(result))
    except UndecodablePayload:
        return str(result)
