"""Progress bars and live output for end users: signed URLs, and the views behind them.

Anyone with the URL can see that one bar or text until it expires. It cannot be guessed.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict, dataclass
from datetime import timedelta
from typing import Any, Final, Literal

from django.core import signing
from django.core.exceptions import ImproperlyConfigured
from django.http import Http404, HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import render
from django.urls import NoReverseMatch, reverse
from django.utils.cache import patch_vary_headers
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from .definitions.attempts.progress import percent_of
from .exceptions import JobNotFound
from .parsing import Duration, parse_duration, parse_id
from .producer.enqueued import Batch, EnqueuedJob
from .states import JobStatus

#: Each view has its own, so that a progress token never reveals output.
_SALT: Final = "django_pgjobs.{view}"

#: Without JavaScript, the browser reloads the page after this many seconds.
REFRESH_EVERY: Final = 3


@dataclass(frozen=True, slots=True)
class ShownProgress:
    """The public progress of a job or batch. It never includes arguments, results or errors.

    Attributes:
        state: ``waiting``, ``running``, or one of the final states ``done`` and ``failed``.
        percent: the percentage done, or None if unknown.
        current: the amount of work done; for a batch, the number of finished jobs.
        total: the total amount of work.
        message: a short status message from the handler.
    """

    state: Literal["waiting", "running", "done", "failed"]
    percent: int | None = None
    current: float | None = None
    total: float | None = None
    message: str = ""

    @property
    def has_ended(self) -> bool:
        """Whether the job or batch has finished."""
        return self.state in {"done", "failed"}


def progress_url(
    job: EnqueuedJob | Batch | int | str, *, expires: Duration = timedelta(days=1)
) -> str:
    """Return the signed URL of a progress bar, which serves HTML or JSON.

    Args:
        job: the return value of ``enqueue`` or ``enqueue_batch``, or a job id.
        expires: how long the URL stays valid.

    Raises:
        ImproperlyConfigured: the project's URLconf does not include ``django_pgjobs.urls``.
    """
    return _sign("progress", job, expires)


def output_url(job: EnqueuedJob | int | str, *, expires: Duration = timedelta(days=1)) -> str:
    """Like ``progress_url``, for a job's output. It serves a ``JobOutput`` as JSON.

    Add ``?after=`` and the last response's ``position`` to get only what is new.
    """
    if isinstance(job, Batch):
        raise TypeError("A batch has no output. Pass one of its jobs.")
    return _sign("output", job, expires)


def _sign(view: str, job: EnqueuedJob | Batch | int | str, expires: Duration) -> str:
    subject = [isinstance(job, Batch), parse_id(job if isinstance(job, int | str) else job.id)]
    seconds = int(parse_duration(expires).total_seconds())
    token = signing.dumps([*subject, seconds], salt=_SALT.format(view=view))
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
    return _of_batch(job) if isinstance(job, Batch) else _of_job(job)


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
        is_batch, found_id, seconds = signing.loads(token, salt=salt)
        signing.loads(token, salt=salt, max_age=seconds)
        # The handle is lazy, so only what the view needs is read.
        return respond(Batch(found_id) if is_batch else EnqueuedJob(found_id, "", created=False))
    except signing.SignatureExpired:
        return HttpResponse("This link has expired.", status=410, content_type="text/plain")
    except (signing.BadSignature, JobNotFound) as error:
        raise Http404("There is no such job.") from error


def _show_progress(request: HttpRequest, shown: ShownProgress) -> HttpResponse:
    response: HttpResponse
    if request.get_preferred_type(["text/html", "application/json"]) == "application/json":
        response = JsonResponse(asdict(shown))
    else:
        response = render(
            request, "pgjobs/progress.html", {"progress": shown, "url": request.path}
        )
        if shown.has_ended:
            # Both htmx and progress.js reload the page on this header, to show the result.
            response["HX-Refresh"] = "true"
        else:
            # For a browser that opened the URL directly. Scripts ignore this header.
            response["Refresh"] = str(REFRESH_EVERY)
    patch_vary_headers(response, ["Accept"])
    return response


def _of_job(job: EnqueuedJob) -> ShownProgress:
    match job.status:
        case JobStatus.COMPLETED:
            return ShownProgress("done", percent=100)
        case JobStatus.DEAD | JobStatus.CANCELLED:
            return ShownProgress("failed")
        case JobStatus.RUNNING if job.progress is not None:
            last = job.progress
            return ShownProgress("running", last.percent, last.current, last.total, last.message)
        case JobStatus.RUNNING:
            return ShownProgress("running")
    return ShownProgress("waiting")


def _of_batch(batch: Batch) -> ShownProgress:
    counts = batch.progress()
    finished = counts.total - counts.unfinished
    if counts.unfinished:
        percent = percent_of(finished, counts.total)
        return ShownProgress("running", percent, finished, counts.total)
    succeeded = counts.completed + counts.unneeded == counts.total
    return ShownProgress("done" if succeeded else "failed", 100, finished, counts.total)
