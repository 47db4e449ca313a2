"""Progress bars and live output for end users: signed URLs, and the views behind them.

Anyone with the URL can see that one bar or text until it expires. It cannot be guessed.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass
from datetime import timedelta
from math import inf
from typing import Any, Final, Literal

from django.core import signing
from django.core.exceptions import ImproperlyConfigured
from django.http import Http404, HttpRequest, HttpResponse, JsonResponse, StreamingHttpResponse
from django.template import TemplateDoesNotExist, engines, loader
from django.urls import NoReverseMatch, reverse
from django.utils.cache import patch_vary_headers
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from .adapters.pickles import unpickled_with_defaults
from .adapters.task_objects import TaskResult
from .exceptions import JobNotFound
from .handler.progress import percent_done
from .parsing import Duration, parse_duration, parse_id
from .producer.handles.enqueued import Batch, EnqueuedJob, unwrap_job_id
from .producer.handles.event_stream import END, astream_events, stream_events
from .producer.handles.following import follow_in_request
from .states import JobStatus
from .store.execute import JobId

#: Each view has its own salt, so that a progress token never reveals output.
_SALT: Final = "django_pgjobs.{view}"

#: Without JavaScript, the browser reloads the page after this many seconds.
REFRESH_EVERY: Final = 3

#: Gunicorn kills a worker without threads if a response takes 30 seconds.
_UNTHREADED_TIMEOUT: Final = 20

_STREAM_HEADERS: Final = {
    "Content-Type": "text/event-stream",
    "Cache-Control": "private, no-cache, no-store, no-transform",
    # Without these, nginx and GZipMiddleware hold events back.
    "X-Accel-Buffering": "no",
    "Content-Encoding": "identity",
}


@unpickled_with_defaults
@dataclass(frozen=True, slots=True)
class ShownProgress:
    """The public progress of a job or batch. It never includes arguments, results or errors.

    Attributes:
        state: ``waiting``, ``running``, or one of the final states ``done`` and ``failed``.
        percent: the percentage done, or None if unknown.
        current: the amount of work done; for a batch, its finished jobs, except cancelled ones.
        total: the total amount of work.
        message: a short status message from the handler.
        is_cancelled: ``state`` is ``failed`` because of a cancellation, and no job is dead.
    """

    state: Literal["waiting", "running", "done", "failed"]
    percent: int | None = None
    current: float | None = None
    total: float | None = None
    message: str = ""
    is_cancelled: bool = False

    @property
    def has_ended(self) -> bool:
        """Whether the job or batch has finished."""
        return self.state in {"done", "failed"}


def progress_url(
    job: EnqueuedJob | Batch | TaskResult | int | str, *, expires: Duration = timedelta(days=1)
) -> str:
    """Return the signed URL of a progress bar, which serves HTML or JSON.

    Args:
        job: the return value of ``enqueue`` or ``enqueue_batch``, a task result, or a job id.
        expires: how long the URL stays valid.

    Raises:
        ImproperlyConfigured: the project's URLconf does not include ``django_pgjobs.urls``.
    """
    return _sign("progress", job, expires)


def output_url(
    job: EnqueuedJob | TaskResult | int | str, *, expires: Duration = timedelta(days=1)
) -> str:
    """Like ``progress_url``, for a job's output. It serves a ``JobOutput`` as JSON.

    Add ``?after=`` and the last response's ``position`` to get only what is new.
    """
    _refuse_batch(job)
    return _sign("output", job, expires)


def output_stream(
    request: HttpRequest,
    job: EnqueuedJob | TaskResult | int | str | None,
    *,
    timeout: Duration | None = None,
) -> StreamingHttpResponse | HttpResponse:
    """Return a response that streams a job's output as server-sent events, under WSGI or ASGI.

    Each event is a ``JobOutput`` as JSON. A missing job sends the event ``gone``. The job is read
    only after your view has returned, so the view may be async or atomic. Under row-level
    security, the stream keeps the caller's tenant; for that, async code needs ``sync_to_async``.

    Args:
        request: its ``Last-Event-ID`` header says where to continue.
        job: a job or its id. Check that the user may see it.
        timeout: end the response after this long, so that the browser reconnects. Defaults to
            20 seconds on a WSGI server without threads, and otherwise to no limit.
    """
    _refuse_batch(job)
    # Not isinstance(), because Django REST framework wraps the request.
    is_asgi = hasattr(request, "scope")
    has_threads = request.META.get("wsgi.multithread")
    if timeout is None:
        timeout = inf if is_asgi or has_threads else _UNTHREADED_TIMEOUT
    elif timeout != inf:
        timeout = parse_duration(timeout)
    try:
        job_id = parse_id(unwrap_job_id(job))
    except ValueError:
        job_id = 0  # No job has this id.
    handle = EnqueuedJob(JobId(job_id), "", created=False)
    after = request.headers.get("Last-Event-ID")
    if after == END:
        # This status stops the browser's reconnects.
        return HttpResponse(status=204, headers=_STREAM_HEADERS)
    response = StreamingHttpResponse(headers=_STREAM_HEADERS)
    if is_asgi:
        response.streaming_content = astream_events(handle.afollow_output(after, timeout=timeout))
    elif has_threads:
        response.streaming_content = stream_events(follow_in_request(job_id, after, timeout))
    else:
        response.streaming_content = stream_events(handle.follow_output(after, timeout=timeout))
    return response


def _refuse_batch(job: object) -> None:
    if isinstance(job, Batch):
        raise TypeError("A batch has no output. Pass one of its jobs.")


def _sign(view: str, job: EnqueuedJob | Batch | TaskResult | int | str, expires: Duration) -> str:
    is_batch = isinstance(job, Batch)
    subject_id = parse_id(unwrap_job_id(job))
    seconds = int(parse_duration(expires).total_seconds())
    token = signing.dumps([is_batch, subject_id, seconds], salt=_SALT.format(view=view))
    try:
        return reverse(f"pgjobs:{view}", args=[token])
    except NoReverseMatch as error:
        raise ImproperlyConfigured(
            f"The URL 'pgjobs:{view}' is missing. Add "
            "path('jobs/', include('django_pgjobs.urls')) to your project's urlpatterns."
        ) from error


def progress_shown(job: EnqueuedJob | Batch) -> ShownProgress:
    """Return the public progress of a job or batch.

    Raises:
        JobNotFound: there is no such job, or its history was dropped.
    """
    return _batch_progress(job) if isinstance(job, Batch) else _job_progress(job)


@never_cache
@require_safe
def progress(request: HttpRequest, token: str) -> HttpResponse:
    """Return a progress bar as an HTML fragment, or as JSON if the client prefers it."""
    return _serve("progress", token, lambda job: _show_progress(request, progress_shown(job)))


@never_cache
@require_safe
def output(request: HttpRequest, token: str) -> HttpResponse:
    """Return a job's output as JSON, from the position in the parameter ``after``."""
    after = request.GET.get("after")
    return _serve("output", token, lambda job: JsonResponse(asdict(job.read_output(after))))


def _serve(view: str, token: str, respond: Callable[[Any], HttpResponse]) -> HttpResponse:
    salt = _SALT.format(view=view)
    try:
        # The token says how long it is valid, so read it first, and then check its age.
        is_batch, subject_id, seconds = signing.loads(token, salt=salt)
        signing.loads(token, salt=salt, max_age=seconds)
        # The handle is lazy, so only what the view needs is read.
        handle = Batch(subject_id) if is_batch else EnqueuedJob(subject_id, "", created=False)
        return respond(handle)
    except signing.SignatureExpired:
        return HttpResponse("This link has expired.", status=410, content_type="text/plain")
    except (signing.BadSignature, JobNotFound) as error:
        raise Http404("There is no such job.") from error


def _show_progress(request: HttpRequest, shown: ShownProgress) -> HttpResponse:
    response: HttpResponse
    if request.get_preferred_type(["text/html", "application/json"]) == "application/json":
        response = JsonResponse(asdict(shown))
    else:
        # The page normally reloads when the job finishes. With "0", the bar sends an event
        # instead. With "user", progress.js reloads only if the user has interacted with the page.
        reload = request.GET.get("reload")
        url = request.path + (f"?reload={reload}" if reload in {"0", "user"} else "")
        response = HttpResponse(_render_bar(request, {"progress": shown, "url": url}))
        if shown.has_ended and reload == "0":
            response["HX-Trigger"] = "pgjobs:finished"
        elif shown.has_ended:
            # Both htmx and progress.js reload the page on this header, to show the result.
            response["HX-Refresh"] = "true"
        else:
            # For a browser that opened the URL directly. Scripts ignore this header.
            response["Refresh"] = str(REFRESH_EVERY)
    patch_vary_headers(response, ["Accept"])
    return response


def _render_bar(request: HttpRequest, context: dict[str, Any]) -> str:
    """Render the bar with the first template engine that can load it.

    The project's first engine may be Jinja2, which can't load our templates.
    """
    # The wrapper lets a site's copy of the bar find our translations.
    names = ["pgjobs/includes/progress.html", "pgjobs/progress.html"]
    for engine in engines.all():
        with suppress(TemplateDoesNotExist):
            template = loader.select_template(names, using=engine.name)
            break
    else:
        raise TemplateDoesNotExist(names[-1])
    return template.render(context, request)


def _job_progress(job: EnqueuedJob) -> ShownProgress:
    match job.status:
        case JobStatus.COMPLETED:
            return ShownProgress("done", percent=100)
        case JobStatus.DEAD | JobStatus.CANCELLED as status:
            return ShownProgress("failed", is_cancelled=status == JobStatus.CANCELLED)
        case JobStatus.RUNNING if job.progress is not None:
            last = job.progress
            return ShownProgress("running", last.percent, last.current, last.total, last.message)
        case JobStatus.RUNNING:
            return ShownProgress("running")
    return ShownProgress("waiting")


def _batch_progress(batch: Batch) -> ShownProgress:
    counts = batch.progress()
    # Unneeded jobs, such as fallbacks that didn't have to run, count as successful.
    successful = counts.completed + counts.unneeded
    if successful == counts.total:
        return ShownProgress("done", 100, successful, counts.total)
    # Cancelling a job is no progress.
    current = successful + counts.dead
    percent = percent_done(current, counts.total)
    if counts.unfinished:
        return ShownProgress("running", percent, current, counts.total)
    return ShownProgress("failed", percent, current, counts.total, is_cancelled=not counts.dead)
