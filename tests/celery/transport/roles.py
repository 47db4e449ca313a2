"""Run statements as one of our database roles."""

from __future__ import annotations

from contextlib import contextmanager

from django.db import connection

from tests.security.roles import create_role


def execute(query):
    with connection.cursor() as cursor:
        cursor.execute(query)


@contextmanager
def acting_as(role):
    with connection.cursor() as cursor:
        name = create_role(cursor, role)
    execute(f"SET LOCAL ROLE {name}; SET LOCAL app.tenant_id = 0")
    yield
    execute("RESET ROLE")
