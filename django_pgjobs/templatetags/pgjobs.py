"""Template tags for a project's own pages."""

from __future__ import annotations

from typing import Any

from django import template

from ..exceptions import JobNotFound
from ..producer.enqueued import Batch, EnqueuedJob, get_job
from ..views import REFRESH_EVERY, progress_shown, progress_url

register = template.Library()


@register.inclusion_tag("pgjobs/progress_bar.html", takes_context=True)
def job_progress(
    context: template.Context, job: EnqueuedJob | Batch | int | str | None
) -> dict[str, Any]:
    """Render a live progress bar: ``{% job_progress job %}``.

    The page reloads when the work finishes. Nothing is rendered if the job no longer exists, or if
    ``job`` is None, as with an empty model field.

    Args:
        context: the template context.
        job: the return value of ``enqueue`` or ``enqueue_batch``, a task result, or a job id.
    """
    if job is None:
        return {}
    try:
        # A task result has the same id as its job, but different statuses.
        found = job if isinstance(job, EnqueuedJob | Batch) else get_job(getattr(job, "id", job))
        shown = progress_shown(found)
    except JobNotFound:
        return {}
    return {
        "progress": shown,
        "url": progress_url(found),
        "refresh_every": REFRESH_EVERY,
        # Set by Django 6's Content Security Policy context processor.
        "csp_nonce": context.get("csp_nonce"),
    }
