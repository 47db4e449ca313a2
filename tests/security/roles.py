"""Database roles with our privileges and policies."""

from __future__ import annotations

import os
import subprocess
import sys
from urllib.parse import urlsplit

import psycopg
import pytest
from django.db import connections
from psycopg import sql

from django_pgjobs.management.role_script import ROLES, role_script
from tests.fixtures.database import url_of
from tests.fixtures.workers import ROOT

OUTPUT = """
GRANT SELECT ON pgjobs_output, pgjobs_steps TO shop_web;
GRANT SELECT (claims) ON jobs_completed TO shop_web;
"""

PASSWORD = "for-tests-only"


class Site:
    """A database whose owner isn't a superuser, and a role for each process."""

    def __init__(self, connection, name):
        self.connection = connection
        self.url = url_of(connection)
        self.name = name

    def role(self, role):
        """Return the name of a role."""
        return f"{self.name}_{role}"

    def url_as(self, role, tenant=None):
        """Return the database URL for a process, optionally with its tenant."""
        host = urlsplit(self.url).netloc.rpartition("@")[2]
        url = f"postgres://{self.role(role)}:{PASSWORD}@{host}/{self.name}"
        if tenant is not None:
            return f"{url}?options=-c%20app.tenant_id%3D{tenant}"
        return url

    def connect(self, role):
        """Return a connection of a role."""
        return psycopg.connect(self.url_as(role), autocommit=True)

    def superuser(self):
        """Return a connection with all privileges."""
        info = self.connection.info
        return psycopg.connect(url_of(self.connection).replace(f"/{info.dbname}", f"/{self.name}"))

    def make(self):
        """Create roles and database."""
        for role in ("owner", *ROLES):
            self._execute("CREATE ROLE {} LOGIN PASSWORD {}", self.role(role), PASSWORD)
        self._execute("CREATE DATABASE {} OWNER {}", self.name, self.role("owner"))
        with self.connect("owner") as owner:
            # As on a hardened server.
            owner.execute("ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC")

    def drop(self):
        """Drop them."""
        self._execute("DROP DATABASE IF EXISTS {} WITH (FORCE)", self.name)
        for role in ("owner", *ROLES):
            self._execute("DROP ROLE IF EXISTS {}", self.role(role))

    def _execute(self, query, *names):
        parts = [sql.Literal(name) if name == PASSWORD else sql.Identifier(name) for name in names]
        self.connection.execute(sql.SQL(query).format(*parts))


@pytest.fixture
def site(connection):
    site = Site(connection, f"{connection.info.dbname}_site")
    site.drop()
    site.make()
    yield site
    site.drop()


def run_command(site, role, *command):
    """Run a management command as a role; return what it prints."""
    done = subprocess.run(
        [sys.executable, "-m", "django", *command],
        cwd=ROOT,
        env={
            **os.environ,
            "DATABASE_URL": site.url_as(role),
            "DJANGO_SETTINGS_MODULE": "tests.settings",
        },
        capture_output=True,
        text=True,
        check=False,
    )
    # Exit code 5: some jobs died, as intended.
    assert done.returncode in {0, 5}, done.stdout + done.stderr
    return done.stdout


def names_of(site, *roles):
    """Return the options of pgjobs_roles for some roles."""
    return [option for role in roles for option in (f"--{role}", site.role(role))]


@pytest.fixture
def granted(site, connection):
    """Return the deployment with its tables and the privileges of all roles."""
    run_command(site, "owner", "migrate", "--verbosity", "0")
    script = run_command(site, "owner", "pgjobs_roles", *names_of(site, *ROLES))
    with site.superuser() as superuser:
        superuser.execute(script)
    return site


def limit_to_tenants(site, *roles):
    """Run the script that gives some roles their policies."""
    options = names_of(site, *roles)
    script = run_command(site, "owner", "pgjobs_roles", "--row-security", *options)
    with site.superuser() as superuser:
        superuser.execute(script)


@pytest.fixture
def cursor(db):
    """Return a cursor of Django's connection, so that roles and policies are rolled back."""
    with connections["default"].cursor() as cursor:
        yield cursor
        # Before PostgreSQL 18 a deferred trigger runs as the role that is set when it fires.
        cursor.execute("RESET ROLE")


def create_role(cursor, role):
    """Create a role with its privileges and policies, and return its name."""
    name = f"{cursor.db.settings_dict['NAME']}_{role}"
    cursor.execute(f"CREATE ROLE {name}")
    script = role_script(cursor.db, {role: name}, has_row_security=True)
    cursor.execute(script.removeprefix("BEGIN;").removesuffix("COMMIT;"))
    return name
