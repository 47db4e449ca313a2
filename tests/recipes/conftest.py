"""The site under each of the conditions that must not change a recipe's effects."""

from __future__ import annotations

from contextlib import contextmanager
from functools import partial

import django
import pytest
from django.db import connection, connections
from django.db.models.signals import post_save

from django_pgjobs.conf import get_shards
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.testing.worker import InlineWorker
from tests.security.roles import create_role
from tests.shards.conftest import addresses, layout, shards

from .site import TEA, Meeting, Site

__all__ = ["addresses", "shards"]

QUEUE = "django_pgjobs.mail.EmailBackend"
LOCMEM = "django.core.mail.backends.locmem.EmailBackend"

ENCRYPTING = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}
SETTINGS = {
    "retry": {"MIDDLEWARE": ["tests.recipes.site.failing_first"]},
    "encrypted": ENCRYPTING,
    "redeclared": ENCRYPTING,
}


def redeclare(declare, function=None, **options):
    """Like ``@job``, but enqueue as an earlier deploy did, which encrypted more arguments."""
    if function is None:
        return partial(redeclare, declare, **options)
    earlier = {name: options[name] for name in options.keys() - {"limits", "breaker", "encrypt"}}
    job = declare(**earlier)(function)
    declare(**options)(function)
    return job


@pytest.fixture
def site(condition, tables, declare, settings, request):
    """Return a site with the default settings, which the guides assume."""
    site = Site(partial(redeclare, declare) if condition == "redeclared" else declare)
    pgjobs = {"CURRENT_TENANT": "tests.recipes.site.current_tenant"}
    if django.VERSION >= (6, 1):
        queue = {"BACKEND": QUEUE, "OPTIONS": {"using": "real"}}
        settings.MAILERS = {"default": queue, "real": {"BACKEND": LOCMEM}}
    else:
        settings.EMAIL_BACKEND = QUEUE
        pgjobs["EMAIL_BACKEND"] = LOCMEM

    pgjobs |= SETTINGS.get(condition, {})
    if condition == "roles":
        site.as_role = request.getfixturevalue("as_role")
    elif condition == "shards":
        request.getfixturevalue("shards")
        pgjobs |= layout(TEA)
    settings.PGJOBS = pgjobs

    aliases = list(get_shards())
    for alias in aliases:
        with connections[alias].schema_editor() as editor:
            editor.create_model(Meeting)
            editor.execute(f"GRANT ALL ON {Meeting._meta.db_table} TO PUBLIC")
    yield site
    for receiver in site.receivers:
        post_save.disconnect(receiver, Meeting)
    for alias in aliases:
        with connections[alias].schema_editor() as editor:
            editor.delete_model(Meeting)


@pytest.fixture
def as_role(tables, monkeypatch):
    """Commit the roles and their row-level security, so that commit hooks run under them too."""
    with connection.cursor() as cursor:
        names = {role: create_role(cursor, role) for role in ("producer", "worker", "admin")}

        @contextmanager
        def switch(role):
            cursor.execute("SHOW ROLE")
            (previous,) = cursor.fetchone()
            cursor.execute(f"SET ROLE {names.get(role, 'none')}")
            try:
                yield
            finally:
                cursor.execute(f"SET ROLE {previous}")

        # run_jobs() includes maintenance, whose role is a member of the tables' owner.
        for name in ("maintain", "_unblock_held"):
            monkeypatch.setattr(InlineWorker, name, switch("owner")(getattr(InlineWorker, name)))
        yield switch

        roles = ", ".join(names.values())
        cursor.execute(f"DROP OWNED BY {roles}; DROP ROLE {roles}")
        cursor.execute("SELECT oid::regclass::text FROM pg_class WHERE relrowsecurity")
        for (table,) in cursor.fetchall():
            cursor.execute(f"ALTER TABLE {table} DISABLE ROW LEVEL SECURITY")
