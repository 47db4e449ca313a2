"""The page of one tenant: its failed and recent jobs, events, schedules and limits.

Each section needs the permission of the list that it is taken from.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final
from urllib.parse import urlencode

from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils import timezone

from ..conf import get_settings
from ..models import ActiveJob, CompletedJob, CronSchedule, Limit, Quota, TenantConfig
from ..monitoring.tenant_keys import read_tenant_labels
from ..operations.access.actors import has_permission
from ..operations.access.tenants import may_access_tenant, tenant_scope
from ..operations.tenant_names import find_tenant_id, format_tenant
from ..states import EVENT_JOBS, JobStatus
from ..utils.translation import gettext as _
from .common.base import ExtraPagesAdmin, may_see_payloads
from .common.links import admin_url, optional_url
from .common.pagers import Pager
from .common.timeouts import with_timeout
from .gates.limit_pages import COUNT_AT_MOST, read_tenant_limits
from .jobs.columns import COLUMNS, RETRY_COLUMNS, Column
from .jobs.facts import read_row_details
from .jobs.filters import JobListFilter
from .jobs.list_page import TITLES, job_rows, offers_retry, read_page_in_time
from .jobs.lists import FAILED_BEFORE
from .jobs.paging import Page, read_page
from .jobs.tables import visible_jobs, visible_rows
from .schedules.list_page import read_schedules
from .tenant_actions import CAP, ERASE, OFFBOARD, PAUSE, RESUME, TenantConfirmation
from .tenant_pages import settings_url

#: Rows per section.
_SHOWN: Final = 10


@dataclass(frozen=True, slots=True)
class Section:
    """The first jobs of the list at ``url``. ``found`` is None if the query timed out.

    The section of retrying jobs has no equivalent in the job list, so its ``url`` is empty. It is
    paged on the tenant's own page instead, through ``next_url``.
    """

    title: str
    url: str
    found: Page | None
    columns: tuple[Column, ...]
    rows: list[Any]
    offers_retry: bool
    next_url: str = ""


def show_tenant(page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
    """Show the tenant in ``?tenant=``, whether or not it has settings or jobs."""
    page.require_view(request)
    tenant = find_tenant_id(request.GET.get("tenant", ""))
    if tenant is None:
        return HttpResponseRedirect(admin_url(request, "tenantconfig"))
    if not may_access_tenant(request.user, tenant):
        raise Http404
    names = read_tenant_labels([tenant], shows_payloads=may_see_payloads(request))
    return page.render(
        request,
        "pgjobs/tenant.html",
        title=_title(tenant, names),
        tenant=tenant,
        sections=list(_read_jobs(page, request, tenant, names)),
        **_read_schedules(page, request, tenant),
        **_read_limits(page, request, tenant),
    )


def tenant_title(request: HttpRequest, tenant: int) -> str:
    """Return the title of a page about one tenant."""
    return _title(tenant, read_tenant_labels([tenant], shows_payloads=may_see_payloads(request)))


def _title(tenant: int, names: dict[int, str]) -> str:
    return format_tenant(tenant, names) if names else _("Tenant %(id)s") % {"id": tenant}


def _read_jobs(
    page: ExtraPagesAdmin, request: HttpRequest, tenant: int, names: dict[int, str]
) -> Iterator[Section]:
    jobs = visible_jobs(page.admin_site, request)
    if not jobs:
        return
    shows = may_see_payloads(request)
    # Either table's list shows the jobs of both, so link to one that the user may view.
    model = next(iter(jobs))
    url = partial(admin_url, request, model._meta.model_name, tenant=tenant)
    tenant_filter = JobListFilter({"tenant_id": tenant}, shows_payloads=shows)
    build_section = partial(_build_section, request, names=names)
    if CompletedJob in jobs:
        dead = JobStatus.DEAD
        job_page = read_page_in_time(jobs, dead, tenant_filter, position=None, size=_SHOWN)
        yield build_section(TITLES[dead], url(status=dead), job_page, dead)
    if ActiveJob in jobs:
        job_page = read_page_in_time(
            jobs, FAILED_BEFORE, tenant_filter, request.GET.get("after"), _SHOWN
        )
        section = build_section(TITLES[JobStatus.FAILED], "", job_page, JobStatus.FAILED)
        if job_page and job_page.next:
            query = urlencode(request.GET.dict() | {"after": job_page.next})
            section = replace(section, next_url=f"?{query}")
        yield section
    job_page = read_page_in_time(jobs, None, tenant_filter, position=None, size=_SHOWN)
    yield build_section(_("Recent jobs"), url(), job_page, status=None)
    # Most tenants have no events, so a full scan would usually be in vain.
    events = JobListFilter(
        tenant_filter.columns | {"job_name__in": EVENT_JOBS}, shows_payloads=shows
    )
    job_page = with_timeout(
        lambda: read_page(jobs, None, events, position=None, size=_SHOWN, is_short=True)
    )
    if get_settings().outbox or (job_page and job_page.jobs):
        yield build_section(
            _("Events and webhooks"), url(q="django_pgjobs.outbox"), job_page, status=None
        )


def _build_section(
    request: HttpRequest,
    title: str,
    url: str,
    job_page: Page | None,
    status: JobStatus | None,
    *,
    names: dict[int, str],
) -> Section:
    jobs = job_page.jobs if job_page else []
    shows = may_see_payloads(request)
    is_limited = tenant_scope(request.user) is not None
    are_retrying = status == JobStatus.FAILED
    columns = RETRY_COLUMNS if are_retrying else COLUMNS[status]
    read = partial(read_row_details, jobs, shows_payloads=shows, is_limited=is_limited)
    details = with_timeout(lambda: read(with_last_failures=are_retrying)) if jobs else None
    rows = job_rows(request, jobs, columns, details and replace(details, tenant_names=names))
    return Section(title, url, job_page, columns, rows, offers_retry(request, jobs))


def _read_schedules(page: ExtraPagesAdmin, request: HttpRequest, tenant: int) -> dict[str, Any]:
    rows = visible_rows(page.admin_site, request, CronSchedule)
    if rows is None:
        return {}
    pager = Pager(request, _SHOWN, "schedules")
    return {
        "sees_schedules": True,
        "schedules": with_timeout(partial(read_schedules, rows.filter(tenant_id=tenant), pager)),
        "zone": timezone.get_current_timezone_name(),
    }


def _read_limits(page: ExtraPagesAdmin, request: HttpRequest, tenant: int) -> dict[str, Any]:
    row = page.get_queryset(request).filter(pk=tenant).first()
    may_edit = (
        page.has_change_permission(request, row) if row else page.has_add_permission(request)
    )
    edit_url = settings_url(request, tenant, has_settings=row is not None) if may_edit else ""
    quotas = visible_rows(page.admin_site, request, Quota) if get_settings().quotas else None
    sees_limits = visible_rows(page.admin_site, request, Limit) is not None
    may_add_quota = quotas is not None and has_permission(request.user, "django_pgjobs.add_quota")
    return {
        "config": row or TenantConfig(quota_weight=get_settings().default_quota_weight),
        "buttons": _find_buttons(page, request, tenant, row),
        "quota_url": may_add_quota and optional_url(request, "quota", "add", tenant_id=tenant),
        "settings_url": edit_url,
        "quotas": () if quotas is None else quotas.filter(tenant_id=tenant),
        "limits": with_timeout(lambda: read_tenant_limits(request, tenant)) if sees_limits else (),
        "enforces_quotas": get_settings().quotas,
        "counted": COUNT_AT_MOST,
    }


def _find_buttons(
    page: ExtraPagesAdmin, request: HttpRequest, tenant: int, row: TenantConfig | None
) -> list[tuple[object, str]]:
    """Return the label and URL of each action that the user may take."""
    actions: dict[str, TenantConfirmation] = {}
    if row is None or not row.is_paused:
        actions["pause"] = PAUSE
    else:
        actions["resume"] = RESUME
        if row.paused_until:
            actions["pause"] = replace(PAUSE, label=_("Extend the pause…"))
    actions["cap"] = CAP
    if tenant:
        actions |= {"offboard": OFFBOARD, "erase": ERASE}
    return [
        (action.label, url)
        for name, action in actions.items()
        if action.is_allowed(request) and action.may_change(page, request, row)
        if (url := optional_url(request, "tenantconfig", name, tenant=tenant))
    ]
