"""The mark that says which environment a database's jobs belong to.

A restore, a failover and a staging copy all keep the mark. They differ only in the settings of the
processes that use them. In a database without a mark, the origin decides: see origin.py.
"""

from __future__ import annotations

import psycopg

from ..execute import Executor, JobId, fetch_value, fetch_values
from .origin import read_provenance


def explain_environment_mismatch(connection: Executor, alias: str, environment: str) -> str | None:
    """Return why a process of ``environment`` must not run these jobs, or None if it may."""
    # A site that doesn't use the setting needs no new privilege.
    mark = read_environment(connection) if environment or may_read_environment(connection) else ""
    if not mark:
        return _explain_provenance(connection, alias)
    if mark == environment:
        return None
    setting = repr(environment) if environment else "not set"
    return (
        f"Database {alias!r} belongs to the environment {mark!r}, but PGJOBS['ENVIRONMENT'] is "
        f"{setting}. If it is this site's own database, correct the setting, or change the mark "
        "with manage.py pgjobs_environment. If it is a copy, cancel the copied jobs with "
        "manage.py pgjobs_adopt_copy."
    )


def _explain_provenance(connection: Executor, alias: str) -> str | None:
    provenance = read_provenance(connection)
    if provenance.is_incomplete:
        return (
            f"In database {alias!r}, the table pgjobs_origin is missing or incomplete. If the "
            "database is being restored, wait until that has finished. Otherwise run manage.py "
            "migrate."
        )
    if provenance.copy_of:
        return (
            f"Database {alias!r} was copied or restored from another database, named "
            f"{provenance.copy_of!r}, so its jobs and schedules don't run. If it is a copy, such "
            "as for staging, cancel the copied jobs with manage.py pgjobs_adopt_copy. If it "
            "replaces the original, stop the original's workers, and run manage.py "
            "pgjobs_environment --clear. If it is another service's, with its own SECRET_KEY, "
            "give both the same PGJOBS['ENVIRONMENT'], and run manage.py migrate in that service."
        )
    return None


def is_foreign(connection: Executor, alias: str, environment: str) -> bool:
    """Return whether a database is a copy, or belongs to another environment.

    Raises:
        psycopg.OperationalError: the table that would tell is missing or incomplete.
    """
    problem = explain_environment_mismatch(connection, alias, environment)
    if problem and read_provenance(connection).is_incomplete:
        raise psycopg.OperationalError(problem)
    return problem is not None


def find_original(connection: Executor) -> str:
    """Return the name of the original if this database is refused as a copy of it, or else ""."""
    original = read_provenance(connection).copy_of
    # A mark outranks the origin.
    if original and may_read_environment(connection) and read_environment(connection):
        return ""
    return original


def may_read_environment(connection: Executor) -> bool:
    """Return whether the table of the mark exists, and this role may read it."""
    return bool(fetch_value(connection, "observe/may_read_environment", {}))


def read_environment(connection: Executor) -> str:
    """Return the name that the database is marked with, or an empty string."""
    return str(fetch_value(connection, "observe/read_environment", {}))


def cancel_copied_jobs(
    connection: Executor, *, after_id: int, limit: int, reason: str
) -> list[JobId]:
    """Cancel a batch of unfinished jobs without their hooks, and return their ids."""
    params = {"after_id": after_id, "limit": limit, "reason": reason}
    return fetch_values(connection, "administer/cancel_copied_jobs", params)
