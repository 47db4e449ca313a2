"""Progress bar of a job or a batch, for users: signed addresses, and the view behind them.

Whoever has an address may see that one bar until it expires. It cannot be guessed, as an id can.
"""

from __future__ import annotations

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
from .producer.enqueued import Batch, EnqueuedJob, get_job
from .states import JobStatus

_SALT: Final = "django_pgjobs.progress"

#: Seconds after which a browser without scripts loads a page again.
REFRESH_EVERY: Final = 3


@dataclass(frozen=True, slots=True)
class ShownProgress:
    """Public progress of a job or a batch. Never its arguments, result or error.

    Attributes:
        state: of the work; with ``done`` and ``failed`` it has ended.
        percent: the part that is done, or None if that is not known.
        current: amount of work done; of a batch, its jobs that have ended.
        total: amount of work in all.
        message: a few words of the handler.
    """

    state: Literal["waiting", "running", "done", "failed"]
    percent: int | None = None
    current: float | None = None
    total: float | None = None
    message: str = ""

    @property
    def has_ended(self) -> bool:
        """True when nothing more will happen."""
        return self.state in {"done", "failed"}


def progress_url(
    job: EnqueuedJob | Batch | int | str, *, expires: timedelta = timedelta(days=1)
) -> str:
    """Return the address of a progress bar, for a page or for a script that reads JSON.

    Args:
        job: what ``enqueue`` or ``enqueue_batch`` has returned, or the id of a job.
        expires: how long it can be used.

    Raises:
        ImproperlyConfigured: the project has no addresses of ``django_pgjobs.urls``.
    """
    subject = [isinstance(job, Batch), int(job if isinstance(job, int | str) else job.id)]
    token = signing.dumps([*subject, int(expires.total_seconds())], salt=_SALT)
    try:
        return reverse("pgjobs:progress", args=[token])
    except NoReverseMatch as error:
        raise ImproperlyConfigured(
            "Progress bars need an address: add path('jobs/', include('django_pgjobs.urls')) to "
            "the urlpatterns of the project."
        ) from error


def progress_shown(job: EnqueuedJob | Batch) -> ShownProgress:
    """Return what a user sees of a job or a batch.

    Raises:
        JobNotFound: there is no such job, or its history was dropped.
    """
    return _of_batch(job) if isinstance(job, Batch) else _of_job(job)


@never_cache
@require_safe
def progress(request: HttpRequest, token: str) -> HttpResponse:
    """Show a progress bar: an HTML fragment, or JSON for those who prefer that."""
    try:
        shown = progress_shown(_find(token))
    except signing.SignatureExpired:
        return HttpResponse("This address has expired.", status=410, content_type="text/plain")
    except (signing.BadSignature, JobNotFound) as error:
        raise Http404("There is no such job.") from error
    response: HttpResponse
    if request.get_preferred_type(["text/html", "application/json"]) == "application/json":
        response = JsonResponse(asdict(shown))
    else:
        response = render(
            request, "pgjobs/progress.html", {"progress": shown, "url": request.path}
        )
        if shown.has_ended:
            # Of htmx, and understood by progress.js: the page has something else to show now.
            response["HX-Refresh"] = "true"
        else:
            # For a browser that has opened the address itself; scripts ignore it.
            response["Refresh"] = str(REFRESH_EVERY)
    patch_vary_headers(response, ["Accept"])
    return response


def _find(token: str) -> EnqueuedJob | Batch:
    is_batch, found_id, seconds = signing.loads(token, salt=_SALT)
    signing.loads(token, salt=_SALT, max_age=seconds)
    return Batch(found_id) if is_batch else get_job(found_id)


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
    ended: Any = counts.total - counts.unfinished
    if counts.unfinished:
        percent = percent_of(ended, counts.total)
        return ShownProgress("running", percent, ended, counts.total)
    state: Any = "done" if counts.completed == counts.total else "failed"
    return ShownProgress(state, 100, ended, counts.total)
