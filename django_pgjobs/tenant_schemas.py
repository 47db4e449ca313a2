"""With django-tenants, a job belongs to the schema in which it was enqueued, and runs there.

The settings refer to these functions if that app is installed: see conf/django_tenants.py.
"""

from __future__ import annotations

from typing import Any, Final

from django.db import connections
from django_tenants.utils import (
    get_public_schema_name,
    get_tenant_database_alias,
    get_tenant_model,
    schema_context,
)

from .conf import get_settings
from .conf.django_tenants import SCHEMA, TENANT_OF_SCHEMA
from .handler.context import JobContext
from .handler.middleware import GetResult
from .parsing.tenants import may_be_hash, tenant_number
from .producer.options import current_tenant

#: The names of the schemas, by their tenants.
_schemas: Final[dict[int, str]] = {}


def tenant_of_schema() -> int | None:
    """Return the tenant whose schema is active, or None in the public schema."""
    name = _active_schema()
    return None if name == get_public_schema_name() else tenant_number(name)


def describe_schema() -> dict[str, str]:
    """Meta processor: store the active schema with each job."""
    return {SCHEMA: _active_schema()}


def run_in_schema(get_result: GetResult) -> GetResult:
    """Job middleware: run each job in its schema."""

    def middleware(context: JobContext) -> Any:
        with schema_context(context.meta.get(SCHEMA) or _find_schema(context.tenant_id)):
            return get_result(context)

    return middleware


def list_visible_tenants(user: object) -> list[int] | None:
    """Limit the admin on a tenant's site to that tenant's jobs."""
    if tenant_of_schema() is None:
        return None
    return [current_tenant(get_settings().current_tenant)]


def _find_schema(tenant_id: int) -> str:
    """Return the schema for a job that was stored without one, as by a schedule or by SQL."""
    may_be_schema = may_be_hash(tenant_id) and get_settings().current_tenant == TENANT_OF_SCHEMA
    if may_be_schema and tenant_id not in _schemas:
        names = get_tenant_model().objects.values_list("schema_name", flat=True)
        _schemas.update({tenant_number(name): name for name in names})
    return _schemas.get(tenant_id) or str(get_public_schema_name())


def _active_schema() -> str:
    connection: Any = connections[get_tenant_database_alias()]
    return str(connection.schema_name)
