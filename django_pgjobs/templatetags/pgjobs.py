"""Template tags for a project's own pages."""

from __future__ import annotations

from typing import Any

from django import template
from django.core.exceptions import SynchronousOnlyOperation

from ..exceptions import JobNotFound
from ..producer.enqueued import Batch, EnqueuedJob, get_job
from ..views import REFRESH_EVERY, output_url, progress_shown, progress_url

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
    return {"progress": shown, "url": progress_url(found), **_for_scripts(context)}


@register.inclusion_tag("pgjobs/output.html", takes_context=True)
def job_output(context: template.Context, job: EnqueuedJob | int | str | None) -> dict[str, Any]:
    """Render a job's output as text that grows while the job runs: ``{% job_output job %}``.

    As with ``job_progress``, nothing is rendered for None or a job that no longer exists.
    """
    if job is None:
        return {}
    try:
        output = get_job(job if isinstance(job, int | str) else job.id).read_output()
    except JobNotFound:
        return {}
    except SynchronousOnlyOperation:
        # An async view renders in the event loop. The script then loads all of the text.
        output = None
    return {"output": output, "url": output_url(job), **_for_scripts(context)}


def _for_scripts(context: template.Context) -> dict[str, Any]:
    # The nonce is set by Django 6's Content Security Policy context processor.
    return {"refresh_every": REFRESH_EVERY, "csp_nonce": context.get("csp_nonce")}
