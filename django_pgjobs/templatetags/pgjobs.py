"""Template tags for pages of users."""

from __future__ import annotations

from typing import Any

from django import template

from ..exceptions import JobNotFound
from ..producer.enqueued import Batch, EnqueuedJob, get_job
from ..views import REFRESH_EVERY, progress_shown, progress_url

register = template.Library()


@register.inclusion_tag("pgjobs/progress_bar.html", takes_context=True)
def job_progress(context: Any, job: EnqueuedJob | Batch | int | str | None) -> dict[str, Any]:
    """Show a progress bar that moves: ``{% job_progress job %}``.

    When the work has ended, the page is loaded again. Shows nothing of a job that is not there any
    more, or not yet: an empty field of a model.

    Args:
        context: of the template.
        job: what ``enqueue`` or ``enqueue_batch`` has returned, the result of a task, or the id
            of a job.
    """
    if job is None:
        return {}
    try:
        # The result of a task has the id of its job, but statuses of its own.
        found = job if isinstance(job, EnqueuedJob | Batch) else get_job(getattr(job, "id", job))
        shown = progress_shown(found)
    except JobNotFound:
        return {}
    return {
        "progress": shown,
        "url": progress_url(found),
        "refresh_every": REFRESH_EVERY,
        # Of the context processor that Django 6 has for its Content Security Policy.
        "csp_nonce": context.get("csp_nonce"),
    }
