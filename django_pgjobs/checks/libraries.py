"""System checks of the other libraries that a project has installed."""

from __future__ import annotations

import sys
from importlib.util import find_spec
from typing import Any

from django.apps import apps
from django.conf import settings
from django.core.checks import CheckMessage, Warning, register

from ..adapters.versions import explain_outdated
from ..conf import get_settings, has_valid_settings


@register()
def check_driver(**kwargs: Any) -> list[CheckMessage]:
    """Warn if psycopg2 is installed, because Django no longer uses it once psycopg 3 is."""
    if find_spec("psycopg2") is None:
        return []
    return [
        Warning(
            "psycopg2 is installed, but Django now uses psycopg 3 for the whole project, because "
            "django-pgjobs requires it. Code written for psycopg2 can fail: 'IN %s' with a tuple, "
            "copy_expert(), psycopg2.extras and 'except psycopg2.Error'.",
            hint="Port that code to psycopg 3, and uninstall psycopg2. If another package needs "
            "it, add 'pgjobs.W002' to SILENCED_SYSTEM_CHECKS.",
            id="pgjobs.W002",
        )
    ]


@register()
def check_backups(**kwargs: Any) -> list[CheckMessage]:
    """Warn if django-dbbackup is too old to announce a restore. See management/restores.py."""
    if not apps.is_installed("dbbackup") or find_spec("dbbackup.signals"):
        return []
    return [
        Warning(
            "django-dbbackup's dbrestore fails on a database that already has the job tables, "
            "because pg_restore --clean can't drop the primary keys of their partitions. The "
            "backups themselves are complete.",
            hint="Upgrade to django-dbbackup 5, or run this just before dbrestore: "
            '"ALTER TABLE jobs_completed DROP CONSTRAINT jobs_completed_pkey; '
            'ALTER TABLE job_attempts DROP CONSTRAINT job_attempts_pkey;". The restore creates '
            "them again. Add that to your runbook, and 'pgjobs.W012' to SILENCED_SYSTEM_CHECKS.",
            id="pgjobs.W012",
        )
    ]


@register()
def check_tasks_version(**kwargs: Any) -> list[CheckMessage]:
    """Warn if the backport can't use our backend. Not an error: the site may have no such task."""
    is_used = "django_pgjobs.backend" in str(getattr(settings, "TASKS", ""))
    if not (is_used and (problem := explain_outdated("django-tasks"))):
        return []
    hint = "Upgrade it and the package that pins it, or use another backend in TASKS."
    return [Warning(problem, hint, obj="TASKS", id="pgjobs.W008")]


@register(deploy=True)
def check_sentry_version(**kwargs: Any) -> list[CheckMessage]:
    """Warn if the project uses a Sentry SDK with which our integration is off."""
    is_used = "sentry_sdk" in sys.modules and has_valid_settings() and get_settings().sentry
    if not (is_used and (problem := explain_outdated("sentry-sdk"))):
        return []
    hint = (
        "Until you upgrade it, the integration is off, so encrypted arguments aren't removed from "
        "Sentry's events. To accept that, set PGJOBS['SENTRY'] = False."
    )
    return [Warning(problem, hint, id="pgjobs.W009")]
