"""Template tags for a project's own pages: a job's live progress bar, and its live output.

A bar's script reloads the page when the job finishes. Without JavaScript, a <meta> refresh updates
the page instead. Both run the view again, which is harmful if the view handles a POST or enqueues
the job that it shows: each reload would enqueue another job, which would cause another reload. The
private functions here decide when a reload is safe.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from django import template
from django.core.exceptions import SynchronousOnlyOperation

from ..adapters.task_objects import TaskResult
from ..exceptions import JobNotFound, ShardUnavailable
from ..parsing import parse_id
from ..producer.handles import enqueued
from ..producer.web_requests import find_request_record
from ..utils.deferred import DeferredModule

# Django imports every tag library for its checks, and for any template.
if TYPE_CHECKING:
    from .. import views
    from ..producer.handles.enqueued import Batch, EnqueuedJob
else:
    views = DeferredModule("django_pgjobs.views")

register = template.Library()

#: htmx, Turbo and jQuery send one of these when a script makes the request.
_SCRIPT_HEADERS: Final = ("HX-Request", "Turbo-Frame", "X-Turbo-Request-Id", "X-Requested-With")


@register.inclusion_tag("pgjobs/progress_bar.html", takes_context=True)
def job_progress(
    context: template.Context,
    job: EnqueuedJob | Batch | TaskResult | int | str | None,
    *,
    reload: bool = True,
) -> dict[str, Any]:
    """Render a live progress bar: ``{% job_progress job %}``.

    The page reloads when the work finishes, unless that could repeat a POST or the enqueue of a
    job that it shows. Nothing is rendered if the job no longer exists, or if ``job`` is None, as
    with an empty model field.

    Args:
        context: the template context.
        job: the return value of ``enqueue`` or ``enqueue_batch``, a task result, or a job id.
        reload: with False, the bar sends the DOM event ``pgjobs:finished`` instead of reloading.
    """
    if job is None:
        return {}
    handle: EnqueuedJob | Batch | TaskResult | int | str
    try:
        # A task result has the same id as its job, but different statuses.
        if isinstance(job, enqueued.EnqueuedJob | enqueued.Batch):
            handle = job
        else:
            handle = enqueued.get_job(enqueued.unwrap_job_id(job))
        progress = views.progress_shown(handle)
    except JobNotFound:
        return {}
    except ShardUnavailable:
        # The script polls through the outage.
        handle = job
        progress = views.ShownProgress("waiting")
    values = _script_context(context, handle, has_ended=progress.has_ended)
    query = values["reload_query"] if reload else "?reload=0"
    return {"progress": progress, "url": views.progress_url(handle) + query, **values}


@register.inclusion_tag("pgjobs/output.html", takes_context=True)
def job_output(
    context: template.Context, job: EnqueuedJob | TaskResult | int | str | None
) -> dict[str, Any]:
    """Render a job's output as text that grows while the job runs: ``{% job_output job %}``.

    As with ``job_progress``, nothing is rendered for None or a job that no longer exists.
    """
    if job is None:
        return {}
    try:
        output = enqueued.get_job(enqueued.unwrap_job_id(job)).read_output()
    except JobNotFound:
        return {}
    except (SynchronousOnlyOperation, ShardUnavailable):
        # An async view renders in the event loop. In both cases, the script loads the text.
        output = None
    values = _script_context(context, job, has_ended=bool(output and output.is_finished))
    return {"output": output, "url": views.output_url(job), **values}


def _script_context(context: template.Context, job: object, *, has_ended: bool) -> dict[str, Any]:
    """Return the context that tells a tag's script, or a <meta> refresh, how to update the page.

    A reload runs the view again, so it must not repeat a POST or an enqueue.
    """
    request = getattr(context, "request", None) or context.get("request")
    is_live = not has_ended or _was_unfinished(request, job)
    shows_job_enqueued_here = _record_shown_job(request, job)
    reload_restriction = _reload_query(request, shows_own_job=shows_job_enqueued_here)
    if is_live and not reload_restriction and hasattr(request, "_cache_update_cache"):
        # Django's page cache would answer every reload with the unfinished job.
        vars(request)["_cache_update_cache"] = False
    # A later tag may show a job that this request has enqueued, which must stop reloads. By then a
    # <meta> refresh couldn't be taken back, so render none if the request has enqueued anything.
    may_refresh = not reload_restriction and not find_request_record(request).job_ids
    return {
        "is_live": is_live,
        "reload_query": reload_restriction,
        "is_page_load": may_refresh and _is_page_load(request),
        # For the bars above this one, which have already been rendered.
        "stops_reloads": shows_job_enqueued_here and _is_page_load(request),
        "refresh_every": views.REFRESH_EVERY,
        # Set by Django 6's Content Security Policy context processor.
        "csp_nonce": context.get("csp_nonce"),
    }


def _was_unfinished(request: object, job: object) -> bool:
    """Return whether this request has enqueued a job or batch, or has read it as unfinished.

    The rest of the page then shows it as unfinished, so the tag must still announce its end.
    """
    record = find_request_record(request)
    shown_id = parse_id(enqueued.unwrap_job_id(job))
    is_own = record.has_enqueued(shown_id, is_batch=isinstance(job, enqueued.Batch))
    return is_own or shown_id in record.unfinished_ids


def _record_shown_job(request: object, job: object) -> bool:
    """Record that the page shows a job or batch.

    Return whether this request has enqueued any of the jobs or batches that the page shows so far.
    """
    record = find_request_record(request)
    shown_id = parse_id(enqueued.unwrap_job_id(job))
    if record.has_enqueued(shown_id, is_batch=isinstance(job, enqueued.Batch)):
        record.shows_own_job = True
    # A handle's ``created`` is true if it comes from the enqueue that inserted the job.
    return record.shows_own_job or bool(getattr(job, "created", False))


def _reload_query(request: object, *, shows_own_job: bool) -> str:
    """Return the parameter of a bar's URL that keeps a reload from repeating a side effect.

    It is empty if reloading is safe. ``reload=0`` forbids it, and ``reload=user`` allows it only
    if the user has interacted with the page. ``shows_own_job`` says that this request has enqueued
    a job that the page shows.
    """
    if getattr(request, "method", None) in {"GET", "HEAD", None}:
        return "?reload=0" if shows_own_job else ""
    # Reloading doesn't repeat a script's POST, unless the page sends it without a user's action.
    return "?reload=0" if _is_page_load(request) else "?reload=user"


def _is_page_load(request: object) -> bool:
    """Return whether the request loads a whole page, as opposed to a fragment for a script.

    In an inserted fragment, a refresh in <noscript> would take effect although scripts are on.
    """
    headers = getattr(request, "headers", None)
    return (
        headers is not None
        and headers.get("Sec-Fetch-Mode", "navigate") == "navigate"
        # Browsers send that header only over HTTPS.
        and "text/html" in headers.get("Accept", "text/html")
        and not any(name in headers for name in _SCRIPT_HEADERS)
    )
