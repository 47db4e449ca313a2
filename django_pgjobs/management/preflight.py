"""Wait for the database before a command starts, and check its tables."""

from __future__ import annotations

import logging
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from functools import partial
from math import inf
from threading import Event, Thread
from time import monotonic
from typing import Final

from django.core.management.base import CommandError
from django.db import OperationalError, ProgrammingError, connections

from ..adapters.psycopg import TIMEOUTS
from ..conf import PgJobsSettings
from ..monitoring.database.schema import command_error_for, explain_unusable, first_line
from ..store.connections.outages import outages_as_operational
from ..worker.role_checks import explain_required_grants

logger = logging.getLogger("django_pgjobs")

#: The initial and maximum backoff between tries to reach the server, in seconds.
_FIRST_PAUSE: Final = 0.5
_LONGEST_PAUSE: Final = 5.0

#: Seconds to wait for the server to respond before trying again.
_RESPONSE_TIMEOUT: Final = 60.0

#: Seconds within which a healthy server responds.
_DELAYED_AFTER: Final = 2.0

#: Seconds between checks for a signal.
_POLL_EVERY: Final = 0.2


def wait_for_schema(
    alias: str, *, is_stopped: Callable[[], bool], is_worker: bool = False
) -> None:
    """Wait until the server can be reached, then check the tables. Return early when stopped.

    An unresponsive server doesn't delay a shutdown, and is tried again after a timeout.

    Raises:
        CommandError: the tables are missing, outdated or hide rows, or psycopg is unsupported.
            For a worker, also if it lacks grants that the settings require.
    """
    pause = _FIRST_PAUSE
    while not is_stopped():
        try:
            # ``TIMEOUTS.problem`` is set if the installed version of psycopg is unsupported.
            problem = TIMEOUTS.problem or _find_problem(alias, is_stopped, is_worker=is_worker)
        except OperationalError as error:
            logger.warning("The database cannot be reached, will retry: %s", first_line(error))
            _pause(pause, is_stopped)
            pause = min(pause * 2, _LONGEST_PAUSE)
            continue
        except ProgrammingError as error:
            raise command_error_for(error) from error
        if problem is not None:
            raise CommandError(problem)
        return


def wait_for_schemas(
    shards: list[PgJobsSettings],
    *,
    is_stopped: Callable[[], bool],
    timeout: float = inf,
    on_delay: Callable[[], None] = lambda: None,
    is_worker: bool = False,
) -> list[PgJobsSettings]:
    """Like ``wait_for_schema``, but wait for any one shard. Return those that are reachable.

    A shard that is down must not keep a process from serving the others. ``on_delay`` is called
    repeatedly once the wait has lasted longer than in a normal start.

    Raises:
        CommandError: also if no shard was reached within ``timeout`` seconds.
    """
    stop_checks = Event()
    deadline = monotonic() + timeout
    delayed_at = monotonic() + _DELAYED_AFTER
    wait_for = partial(
        wait_for_schema,
        is_stopped=lambda: stop_checks.is_set() or is_stopped(),
        is_worker=is_worker,
    )
    with ThreadPoolExecutor(len(shards), "pgjobs-preflight") as executor:
        checks = {executor.submit(wait_for, settings.database): settings for settings in shards}
        # Wait in short intervals, so that signals are handled.
        while not wait(checks, _POLL_EVERY, FIRST_COMPLETED).done:
            if monotonic() > delayed_at:
                on_delay()
            if monotonic() > deadline:
                stop_checks.set()
                raise CommandError(f"The database could not be reached for {timeout:g} seconds.")
        # One shard has answered. Give the others a little longer, and then end their checks.
        reached = wait(checks, _LONGEST_PAUSE).done
        stop_checks.set()
    # Raise any error that a check has found.
    for check in checks:
        check.result()
    return [settings for check, settings in checks.items() if check in reached]


def _find_problem(alias: str, is_stopped: Callable[[], bool], *, is_worker: bool) -> str | None:
    """Return why the tables can't be used. Return None if they can, or if stopped first.

    Signals don't interrupt a wait for the server, so the check runs in a separate thread, which is
    abandoned if no response comes.
    """
    answer: Future[str | None] = Future()

    def find() -> None:
        try:
            with outages_as_operational():
                problem = explain_unusable(alias)
                if not problem:
                    problem = explain_required_grants(alias) if is_worker else None
            answer.set_result(problem)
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
            raise OperationalError(f"no response for {_RESPONSE_TIMEOUT:.0f} s")
    return None


def _pause(seconds: float, is_stopped: Callable[[], bool]) -> None:
    # Wait in short intervals, because a signal handler doesn't interrupt a wait.
    deadline = monotonic() + seconds
    while monotonic() < deadline and not is_stopped():
        Event().wait(_POLL_EVERY)
