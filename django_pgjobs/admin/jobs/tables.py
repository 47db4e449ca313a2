"""The two tables of jobs, as far as a user may see them.

Everything that the admin shows or changes of jobs starts here, and so from the ``get_queryset`` of
each table's admin: a project that limits that limits every list, count, search and act.
Maintenance has no request to ask it with, so a bulk act then takes only jobs that were ticked.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from django.db import models
from django.http import HttpRequest

from ...administration.tenants import tenants_of, within
from ...models import ActiveJob, CompletedJob
from ...models.jobs import find_among
from ...store.bundles import Bundle
from ..common.base import is_storable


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
        page.model: ungrouped(page.get_queryset(request))
        for page in pages
        if page.has_view_permission(request)
    }


def ungrouped(jobs: models.QuerySet[Any]) -> models.QuerySet[Any]:
    """Return the same rows without GROUP BY.

    Django groups by the id alone, which to PostgreSQL is only a part of the history's key.
    """
    if jobs.query.group_by is None:
        return jobs
    same = models.Exists(jobs.filter(pk=models.OuterRef("pk")))
    rows: models.QuerySet[Any] = jobs.model.objects.using(jobs.db).filter(same)
    return rows


def find_visible_job(site: Any, request: HttpRequest, job_id: int) -> Any:
    """Return a job, whichever table it is in; None if the user may not see it."""
    return find_among(visible_jobs(site, request), job_id) if is_storable(job_id) else None


def is_narrowed(jobs: models.QuerySet[Any], request: HttpRequest) -> bool:
    """Return whether a project's ``get_queryset`` filters by more than the user's tenants."""
    usual = within(jobs.model.objects.all(), tenants_of(request.user))
    return bool(jobs.query.where != usual.query.where)


def visible_ids(site: Any, request: HttpRequest, ids: Sequence[int]) -> tuple[int, ...]:
    """Return the ids of those jobs that the user may see, whichever table they are in."""
    bundle = Bundle()
    tables = visible_jobs(site, request).values()
    found = [bundle.rows(jobs.filter(pk__in=ids).only("pk")) for jobs in tables]
    return tuple(sorted({job.pk for rows in found for job in rows()}))
