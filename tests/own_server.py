"""A dedicated PostgreSQL server, for tests that stop or crash it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psycopg

from django_pgjobs.producer.jobs import Job
from tests.fixtures.workers import ROOT, wait_until
from tools.postgres import PostgresServer, Setting


@contextmanager
def migrated_server(**settings: Setting) -> Iterator[PostgresServer]:
    """Run a server whose database ``postgres`` has our tables.

    Its data survives a server crash, but not a machine crash.
    """
    settings = {"fsync": False, "full_page_writes": False, **settings}
    with PostgresServer.ephemeral(settings=settings) as server:
        subprocess.run(
            [sys.executable, "-m", "django", "migrate", "--verbosity", "0"],
            cwd=ROOT,
            env={
                **os.environ,
                "DATABASE_URL": server.url(),
                "DJANGO_SETTINGS_MODULE": "tests.settings",
            },
            check=True,
        )
        yield server


def make_synchronous(primary: PostgresServer) -> None:
    """Return when a server's standby has every commit so far, and each later one waits for it."""
    # In a database where no chaos terminates the session.
    with psycopg.connect(primary.url("template1"), autocommit=True) as connection:
        connection.execute("ALTER SYSTEM SET synchronous_standby_names = '*'")
        connection.execute("SELECT pg_reload_conf()")
        standby = "SELECT FROM pg_stat_replication WHERE sync_state = 'sync'"
        wait_until(lambda: connection.execute(standby).rowcount, "the standby is synchronous")
        # Commits only wait once the checkpointer has read the setting.
        connection.execute("CHECKPOINT")
        connection.execute("SELECT pg_logical_emit_message(true, '', '')")


def insert_job(connection: psycopg.Connection[Any], job: Job[Any, Any], **arguments: str) -> int:
    """Insert a pending job into a database that Django does not know; return its id."""
    row = connection.execute(
        "INSERT INTO jobs_active "
        "(epoch, created_at, scheduled_at, status, job_name, max_attempts, payload) "
        "SELECT last_value, now(), now(), 'pending', %s, %s, %s FROM jobs_epoch RETURNING id",
        [job.name, job.definition.max_attempts or 3, json.dumps(arguments)],
    ).fetchone()
    assert row is not None
    return int(row[0])
