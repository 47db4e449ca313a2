"""Use a database as a worker does, copy it, and see whether a worker would refuse it."""

from __future__ import annotations

import subprocess
from contextlib import closing

import psycopg

from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.models.internal import Origin
from django_pgjobs.store.connections.sessions import EnvironmentSession
from tests.fixtures.database import url_of
from tests.programs import require_client
from tests.shards.conftest import alias_for

#: The command for a copy, and the one for a move.
COMMANDS = ("pgjobs_adopt_copy", "pgjobs_environment --clear")


def names_commands(text):
    return all(command in text for command in COMMANDS)


def pretend_to_be_a_copy(alias="default"):
    """Store the row that a dump of another server's database "shop" has."""
    row = {"cluster_id": "1", "database_name": "shop", "storage_id": "1/1/1"}
    Origin.objects.using(alias).update_or_create(id=1, defaults=row)


def is_accepted(address, environment=""):
    """Connect as a worker does. Return False if it refuses the database as a copy."""
    with alias_for("examined", address):
        settings = PgJobsSettings(database="examined", environment=environment)
        with closing(EnvironmentSession(settings, "test")) as session:
            try:
                session.connection.execute("SELECT 1")
            except psycopg.OperationalError as error:
                if names_commands(str(error)):
                    return False
                raise
    return True


def execute(address, *statements):
    """Run statements on a connection of their own, and return the rows of the last."""
    with psycopg.connect(address, autocommit=True) as connection:
        for statement in statements:
            cursor = connection.execute(statement)
        return cursor.fetchall() if cursor.description else None


def run_client(address, program, *options, stdin=None):
    """Run pg_dump or psql on a database, and return its output."""
    with psycopg.connect(address) as connection:
        command = [require_client(connection, program), "--dbname", url_of(connection), *options]
    return subprocess.check_output(command, input=stdin, text=True)


def dump(address, *options):
    return run_client(address, "pg_dump", *options)


def restore(address, script, *options):
    run_client(address, "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", *options, stdin=script)
