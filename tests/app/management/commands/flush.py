"""A faster ``flush``, which pytest-django runs after each test that commits.

Django's truncates every table and recreates all content types and permissions. But a test writes
to only a few tables, and no test changes the content types or permissions.
"""

from __future__ import annotations

from typing import Any

from django.core.management.commands import flush
from django.db import connections

KEPT = ["django_content_type", "auth_permission"]

#: A table whose rows were all deleted still has pages until it is truncated.
WRITTEN = """
    SELECT quote_ident(name) FROM unnest(%s::text[]) AS name
    WHERE pg_relation_size(quote_ident(name)) > 0 OR EXISTS (
        SELECT FROM pg_partition_tree(quote_ident(name)) WHERE pg_relation_size(relid) > 0
    )
"""


class Command(flush.Command):
    """Empties the tables that have been written to."""

    def handle(self, **options: Any) -> None:
        """Truncate them, and whatever refers to them."""
        connection = connections[options["database"]]
        names = connection.introspection.django_table_names(only_existing=True)
        with connection.cursor() as cursor:
            cursor.execute(WRITTEN, [sorted(set(names) - set(KEPT))])
            if written := [name for (name,) in cursor]:
                cursor.execute(f"TRUNCATE {', '.join(written)} CASCADE")
