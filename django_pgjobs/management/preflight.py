"""Preflight checks of the commands: migrations, connection limits, declared schedules."""

from __future__ import annotations

import logging
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from functools import partial
from threading import Event, Thread
from time import monotonic
from typing import Final

import psycopg
from django.core.management.base import CommandError
from django.db import DatabaseError, OperationalError, ProgrammingError, connections

from ..administration.declared_schedules import compare
from ..conf import PgJobsSettings
from ..definitions.registry import Registry
from ..observability.connections import explain_shortage
from ..observability.schema import explain_missing, explain_unusable, missing_migrations
from ..shards import on_shard
from ..store.connections.sessions import SessionOptions, connect
from ..store.monitoring.server import read_backend, read_connection_limits

logger = logging.getLogger("django_pgjobs")

#: Seconds between two tries to reach the server, at first and at most.
_FIRST_PAUSE: Final = 0.5
_LONGEST_PAUSE: Final = 5.0

#: Seconds to wait for a response of the server before the next try.
_RESPONSE_TIMEOUT: Final = 60.0

#: Seconds between two checks for a signal.
_POLL_EVERY: Final = 0.2


def require_schema(alias: str) -> None:
    """Check that the tables exist and are up to date.

    Raises:
        CommandError: they are not, or the server cannot be reached.
    """
    try:
        missing = missing_migrations(alias)
    except OperationalError as error:
        raise CommandError(
            f"The database {alias!r} cannot be reached: {first_line(error)}"
        ) from None
    except ProgrammingError as error:
        raise refusal_of(error) from error
    if missing:
        raise CommandError(explain_missing(alias, missing))


def require_usable_schema(alias: str) -> None:
    """As ``require_schema``, for a process that has to see all rows."""
    require_schema(alias)
    problem = explain_unusable(alias)
    if problem is not None:
        raise CommandError(problem)


def wait_for_schema(alias: str, *, is_stopped: Callable[[], bool]) -> None:
    """Wait until the server can be reached, then check the tables. Return early when stopped.

    A server that neither answers nor refuses delays no stop, and is tried again.

    Raises:
        CommandError: the tables are missing or not up to date, or hide rows from this process.
    """
    pause = _FIRST_PAUSE
    while not is_stopped():
        try:
            problem = _find_problem(alias, is_stopped)
        except OperationalError as error:
            logger.warning("The database cannot be reached, will retry: %s", first_line(error))
            _pause(pause, is_stopped)
            pause = min(pause * 2, _LONGEST_PAUSE)
            continue
        except ProgrammingError as error:
            raise refusal_of(error) from error
        if problem is not None:
            raise CommandError(problem)
        return


def wait_for_schemas(
    shards: list[PgJobsSettings], *, is_stopped: Callable[[], bool]
) -> list[PgJobsSettings]:
    """As ``wait_for_schema``, until one of several databases is reached; return those that are.

    A shard that is down must not keep a process from serving the others.
    """
    is_over = Event()
    wait_for = partial(wait_for_schema, is_stopped=lambda: is_over.is_set() or is_stopped())
    with ThreadPoolExecutor(len(shards), "pgjobs-preflight") as executor:
        checks = {executor.submit(wait_for, settings.database): settings for settings in shards}
        # In short intervals, for signals.
        while not wait(checks, _POLL_EVERY, FIRST_COMPLETED).done:
            pass
        reached = wait(checks, _LONGEST_PAUSE).done
        is_over.set()
    for check in checks:
        check.result()
    return [settings for check, settings in checks.items() if check in reached]


def warn_of_connections(settings: PgJobsSettings, needed: int) -> None:
    """Log a warning if a connection limit is too low for the worker, or if it meets a pooler.

    Args:
        settings: of the project.
        needed: most connections of the worker.
    """
    if not settings.keeps_state:
        # Behind a pooler, whose limits the server does not know.
        return
    options = SessionOptions.from_settings(settings)
    try:
        with connect(settings.database, "pgjobs start", options) as connection:
            if read_backend(connection) != connection.info.backend_pid:
                logger.warning(_POOLED)
                return
            limits = read_connection_limits(connection)
    except psycopg.Error as error:
        logger.warning("The limits of connections could not be read: %s", first_line(error))
        return
    for sentence in explain_shortage(needed, limits):
        logger.warning(sentence)


_POOLED: Final = (
    "The database is reached through a pooler. That is fine in session mode. In transaction mode "
    "a worker needs PGJOBS['LISTEN'] = False, or PGJOBS['LISTEN_DATABASE']."
)


def warn_of_other_schedules(alias: str, registry: Registry) -> None:
    """Log the schedules whose declaration differs from the database.

    Not those that only the database has: they may come from newer code.
    """
    if not registry.schedules:
        return
    try:
        with on_shard(alias):
            changes = compare(registry)
    except DatabaseError as error:
        logger.info("The schedules of the code were not compared: %s", first_line(error))
        return
    finally:
        # The process does not use Django's connections otherwise.
        connections[alias].close()
    names = [*changes.created, *changes.changed, *changes.restored, *changes.taken]
    if names:
        logger.warning(
            "Schedules differ between the code and the database: %s. Run manage.py migrate or "
            "pgjobs_schedules --sync, if this code is the newest.",
            ", ".join(names),
        )


def _find_problem(alias: str, is_stopped: Callable[[], bool]) -> str | None:
    """Return why the tables cannot be used; None also when stopped before.

    In a thread of its own, which is abandoned when no response comes: no signal interrupts a wait
    for the server.
    """
    answer: Future[str | None] = Future()

    def find() -> None:
        try:
            answer.set_result(explain_unusable(alias))
        except Exception as error:
            answer.set_exception(error)
        finally:
            connections[alias].close()

    Thread(target=find, name="pgjobs-preflight", daemon=True).start()
    deadline = monotonic() + _RESPONSE_TIMEOUT
    while not is_stopped():
        if wait([answer], _POLL_EVERY).done:
            return answer.result()
        if monotonic() > deadline:
            raise OperationalError(f"it has not answered for {_RESPONSE_TIMEOUT:.0f} s")
    return None


def _pause(seconds: float, is_stopped: Callable[[], bool]) -> None:
    # In short intervals: a signal handler does not interrupt a wait.
    deadline = monotonic() + seconds
    while monotonic() < deadline and not is_stopped():
        Event().wait(_POLL_EVERY)


def refusal_of(error: Exception) -> CommandError:
    """Return the error of a command for one of the database, with what to do."""
    match error.__cause__ or error:
        case psycopg.errors.InsufficientPrivilege():
            advice = "Use a role with the rights that manage.py pgjobs_roles prints."
        case psycopg.errors.ReadOnlySqlTransaction():
            advice = "Connect to the primary."
        case _:
            advice = "manage.py pgjobs_doctor examines it."
    return CommandError(f"The database has refused: {first_line(error)}. {advice}")


def first_line(error: Exception) -> str:
    """Return the first line of an error's message, without the details that follow."""
    return str(error).strip().partition("\n")[0]
