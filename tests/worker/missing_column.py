"""Handlers that read a column whose migration is not yet applied."""

from __future__ import annotations

import pytest
from django.contrib.sessions.models import Session
from django.db import ProgrammingError

from django_pgjobs.store import migrations


@pytest.fixture
def migrate(connection):
    """Take back a column and the record of its migration; return a function that restores both."""

    def rename(old, new):
        connection.execute(f"ALTER TABLE django_session RENAME {old}_data TO {new}_data")
        connection.execute(f"UPDATE django_migrations SET app = '{new}s' WHERE app = '{old}s'")
        migrations._find_unapplied.cache_clear()

    def migrate():
        if connection.execute("SELECT FROM django_migrations WHERE app = 'olds'").rowcount:
            rename("old", "session")

    rename("session", "old")
    yield migrate
    migrate()


def read():
    return len(Session.objects.all())


def read_in_saga(context):
    try:
        return context.step("read", read, max_attempts=2)
    except ProgrammingError:
        return context.step("undo", lambda: "undone")
