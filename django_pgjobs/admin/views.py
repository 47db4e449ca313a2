"""The modules that only a request needs. Use them through ``admin.lazy``."""

from __future__ import annotations

from ..cron import dates as schedule_dates
from ..monitoring.database import doctor
from ..monitoring.status import disruptions
from ..operations import actions
from ..operations.actions import breakers, limits, queues, schedules, workers
from ..operations.schedules import schedule_columns, schedule_warnings, upcoming
from ..store.maintenance import database_state
from ..store.monitoring import lists as monitoring_lists
from ..store.monitoring import queues as queue_statistics
from . import errors, tenant_actions, tenant_detail, tenant_pages, worker_pages
from .audit import pages as audit_pages
from .common import changelists, markup, tabs, tags, tenancy, timeouts
from .confirmations import bulk
from .gates import batch_pages, breaker_pages, limit_overrides, limit_pages
from .job_names import actions as name_actions
from .job_names import pages as name_pages
from .jobs import actions as job_actions
from .jobs import detail_page as job_detail
from .jobs import list_page as job_list
from .jobs import search, tables
from .overview import page as overview
from .queues import detail_page as queue_detail
from .queues import pauses as queue_pauses
from .queues import rows as queue_list
from .schedules import forms as schedule_forms
from .schedules import list_page as schedule_list
from .schedules import waiting_runs
from .steps import actions as step_actions
