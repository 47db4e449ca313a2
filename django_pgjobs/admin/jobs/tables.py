"""The two job tables, limited to the rows that a user may see.

Everything that the admin shows or changes starts from the ``get_queryset`` of each table's
ModelAdmin, so a project that overrides it restricts every list, count, search and action. The
maintenance process has no request to call it with, so bulk actions then apply only to jobs that
the user selected individually.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from django.contrib.admin import AdminSite
from django.db import models
from django.http import HttpRequest

from ...conf import get_connection
from ...models import ActiveJob, CompletedJob
from ...models.jobs import find_job_in
from ...monitoring.tenant_keys import annotate_tenant_keys
from ...operations.access.tenants import filter_by_tenants, tenant_scope
from ...store.monitoring.server import read_only
from ..common.base import is_storable


def visible_jobs(site: AdminSite, request: HttpRequest) -> dict[Any, models.QuerySet[Any]]:
    """Return the jobs that the user may see, by model, with unfinished jobs first."""
    tables = {model: visible_rows(site, request, model) for model in (ActiveJob, CompletedJob)}
    return {model: without_group_by(rows) for model, rows in tables.items() if rows is not None}


def visible_rows(
    site: AdminSite, request: HttpRequest, model: type[models.Model]
) -> models.QuerySet[Any] | None:
    """Return the rows of any model that the user may see, or None if they can't open its list."""
    page = site.get_model_admin(model) if site.is_registered(model) else None
    return page.get_queryset(request) if page and page.has_view_permission(request) else None


def without_group_by(jobs: models.QuerySet[Any]) -> models.QuerySet[Any]:
    """Return the same rows without GROUP BY.

    Django groups by the id alone, but the history's real primary key has more columns.
    """
    if jobs.query.group_by is None:
        return jobs
    same = models.Exists(jobs.filter(pk=models.OuterRef("pk")))
    rows: models.QuerySet[Any] = jobs.model.objects.using(jobs.db).filter(same)
    return rows


def find_visible_job(
    site: AdminSite, request: HttpRequest, job_id: int
) -> ActiveJob | CompletedJob | None:
    """Return a job from either table, or None if the user may not see it."""
    tables = {
        model: annotate_tenant_keys(jobs) for model, jobs in visible_jobs(site, request).items()
    }
    return find_job_in(tables, job_id) if is_storable(job_id) else None


def hides_some_jobs(jobs: models.QuerySet[Any], request: HttpRequest) -> bool:
    """Return whether a project's ``get_queryset`` filters by more than the user's tenants."""
    usual = filter_by_tenants(jobs.model.objects.all(), tenant_scope(request.user))
    return bool(jobs.query.where != usual.query.where)


def visible_ids(site: AdminSite, request: HttpRequest, ids: Sequence[int]) -> tuple[int, ...]:
    """Return those of ``ids`` that the user may see, in either table."""
    tables = visible_jobs(site, request).values()
    with read_only(get_connection()):
        visible = {job.pk for jobs in tables for job in jobs.filter(pk__in=ids).only("pk")}
    return tuple(sorted(visible))
