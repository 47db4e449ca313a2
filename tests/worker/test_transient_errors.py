"""Which database errors are transient."""

from __future__ import annotations

from random import Random

import psycopg
import pytest
from psycopg import errors

from django_pgjobs.store.connections.outage_log import describe
from django_pgjobs.store.connections.outages import is_transient
from django_pgjobs.worker.outages import LONGEST_PAUSE, choose_backoff_seconds


@pytest.mark.parametrize(
    "error",
    [
        psycopg.OperationalError("server closed the connection unexpectedly"),
        errors.DeadlockDetected("deadlock detected"),
        errors.AdminShutdown("terminating connection"),
        errors.CheckViolation("violates partition constraint"),
        errors.QueryCanceled("canceling statement due to statement timeout"),
        psycopg.InterfaceError("the connection is closed"),
        errors.ReadOnlySqlTransaction("cannot execute DELETE in a read-only transaction"),
        errors.InsufficientPrivilege("permission denied for table jobs_active"),
    ],
)
def test_outages_and_conflicts_are_transient(error):
    assert is_transient(error)


@pytest.mark.parametrize("error", [errors.UntranslatableCharacter("x"), errors.SyntaxError("x")])
def test_faults_of_the_data_are_not_transient(error):
    assert not is_transient(error)


def test_pauses_grow_up_to_a_bound():
    random = Random(1)
    pauses = [choose_backoff_seconds(failures, random) for failures in (1, 2, 3, 50, 10_000)]

    assert 0.05 <= pauses[0] <= 0.1
    assert max(pauses) <= LONGEST_PAUSE
    assert pauses[-1] >= LONGEST_PAUSE / 2


def test_the_description_of_an_error_holds_no_row(connection):
    with pytest.raises(psycopg.Error) as caught:
        connection.execute(
            "INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name, payload) "
            "VALUES (1, now(), now(), NULL, 'x', '{\"card\": \"4111\"}')"
        )

    assert "4111" in str(caught.value)
    assert describe(caught.value) == (
        'null value in column "status" of relation "jobs_active" violates not-null constraint '
        "(23502)"
    )
