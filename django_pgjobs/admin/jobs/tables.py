"""The two tables of jobs, as far as a user may see them.

Everything that the admin shows or changes of jobs starts here, and so from the ``get_queryset`` of
each table's admin: a project that limits that limits every list, count, search and act.
"""

from __future__ import annotations

from typing import Any

from django.db import models
from django.http import HttpRequest

from ...models import ActiveJob, CompletedJob
from ..base import is_storable


def visible_jobs(site: Any, request: HttpRequest) -> dict[Any, models.QuerySet[Any]]:
    """Return the rows that the user may see, by the model of their table.

    Args:
        site: of the admin.
        request: of the user.
    """
    pages = [
        site.get_model_admin(model)
        for model in (ActiveJob, CompletedJob)
        if site.is_registered(model)
    ]
    return {
        page.model: page.get_queryset(request)
        for page in pages
        if page.has_view_permission(request)
    }


def find_visible_job(site: Any, request: HttpRequest, job_id: int) -> Any:
    """Return a job, whichever table it is in; None if the user may not see it."""
    if not is_storable(job_id):
        return None
    jobs = visible_jobs(site, request)
    # ActiveJob twice: a job may move from one table to the other between two queries.
    for model in (ActiveJob, CompletedJob, ActiveJob):
        job = jobs[model].filter(pk=job_id).first() if model in jobs else None
        if job is not None:
            return job
    return None
