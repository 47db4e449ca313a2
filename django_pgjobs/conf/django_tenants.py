"""The default settings of a site that uses django-tenants. tenant_schemas.py has the functions."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Final

from django.conf import settings

from .default_settings import PgJobsSettings

#: The entry of ``context.meta`` that names a job's schema.
SCHEMA: Final = "schema"

_MODULE: Final = "django_pgjobs.tenant_schemas"
TENANT_OF_SCHEMA: Final = f"{_MODULE}.tenant_of_schema"


def with_schema_defaults(project: PgJobsSettings, given_keys: Collection[str]) -> PgJobsSettings:
    """Add what django-tenants needs, if it is installed. The project's own settings win."""
    if not any(app.partition(".")[0] == "django_tenants" for app in settings.INSTALLED_APPS):
        return project
    if "CURRENT_TENANT" not in given_keys:
        project = replace(project, current_tenant=TENANT_OF_SCHEMA)
    if "OPERATOR_TENANTS" not in given_keys:
        project = replace(project, operator_tenants=f"{_MODULE}.list_visible_tenants")
    # A later processor overrides an earlier one, and an inner middleware an outer one.
    return replace(
        project,
        meta_processors=(f"{_MODULE}.describe_schema", *project.meta_processors),
        middleware=(f"{_MODULE}.run_in_schema", *project.middleware),
    )
