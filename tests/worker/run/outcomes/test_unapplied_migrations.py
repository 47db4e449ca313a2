"""A missing table or column costs no attempt while one of the project's migrations is to come."""

from __future__ import annotations

import pytest
from asgiref.sync import sync_to_async
from django.db import ProgrammingError, connections

from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.testing import advance, run_jobs
from tests.worker.missing_column import migrate, read, read_in_saga

__all__ = ["migrate"]


async def read_async():
    return await sync_to_async(read)()


def read_wrapped():
    try:
        return read()
    except ProgrammingError as error:
        raise RuntimeError("The report failed.") from error


def read_in_single_try(context):
    return context.step("read", read, max_attempts=1)


def fail_otherwise():
    connections["default"].cursor().execute("SELECT 1 / 0")


def run_repeatedly():
    runs = []
    for _ in range(3):
        runs += run_jobs(raise_errors=False)
        advance("1 minute")
    return runs


@pytest.mark.parametrize(
    ("handler", "atomic"),
    [
        (read, False),
        (read, True),
        (read_async, False),
        (read_wrapped, False),
        (read_in_saga, False),
    ],
)
def test_a_job_waits_for_migrate(migrate, declare, handler, atomic):
    declare(max_attempts=2, atomic=atomic)(handler).enqueue()

    assert [run.outcome for run in run_repeatedly()] == ["released"] * 3
    migrate()

    (run,) = run_jobs()
    assert (run.attempt, run.result) == (1, 0)


@pytest.mark.parametrize(
    ("handler", "options", "attempts"),
    [
        (read, {"max_attempts": 1}, 1),
        (read, {"discard_on": ProgrammingError}, 1),
        (read_in_single_try, {}, 1),
        (fail_otherwise, {}, 3),
    ],
)
def test_other_failures_still_count(migrate, declare, handler, options, attempts):
    declare(**options)(handler).enqueue()

    assert [run.outcome for run in run_repeatedly()] == ["failed"] * attempts


def test_a_missing_table_counts_once_all_migrations_are_applied(connection, declare):
    @declare(name="misspelled")
    def misspelled():
        connections["default"].cursor().execute("SELECT FROM ordres")

    misspelled.enqueue()

    assert [run.outcome for run in run_repeatedly()] == ["failed"] * 3


def test_health_reports_the_wait_if_it_lasts(connection, migrate, declare):
    def problems():
        found = read_health(connection, get_settings()).problems
        return [one for one in found if one.kind in {"unapplied_migration", "unknown_job"}]

    declare(read).enqueue()
    with pytest.raises(ProgrammingError, match="session_data"):
        run_jobs()
    assert problems() == []

    advance("61 seconds")
    declare(read_wrapped).enqueue()
    run_jobs(raise_errors=False)
    (problem,) = problems()
    assert problem.kind == "unapplied_migration"
    assert problem.text.startswith("2 ")
    assert len(problem.consequences) == 2
    assert "sessions.0001_initial" in problem.detail
    assert "session_data" not in problem.detail

    migrate()
    run_repeatedly()
    assert problems() == []
