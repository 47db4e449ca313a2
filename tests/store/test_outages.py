"""An outage is told apart from a conflict and from a fault of the statement."""

from __future__ import annotations

import psycopg
import pytest
from django import db
from psycopg import errors
from psycopg.pq import DiagnosticField

from django_pgjobs.store.connections.outages import (
    is_transient,
    is_unavailable,
    outages_as_operational,
)


def error_of(code, message="", **fields):
    info = {DiagnosticField[name.upper()]: value.encode() for name, value in fields.items()}
    return errors.lookup(code)(message, info=info)


def wrapped(cause):
    error = db.InternalError(*cause.args)
    error.__cause__ = cause
    return error


OUTAGES = [
    *map(error_of, ["08006", "08P01", "25006", "53000", "53100", "53200", "53300"]),
    *map(error_of, ["57P01", "57P03", "58030"]),
    error_of("XX000", severity="FATAL"),
    error_of("0A000", source_function="get_relation_info"),
    error_of("0A000", source_function="GetSerializableTransactionSnapshot"),
    error_of("0A000", source_function="call_enum_check_hook"),
    error_of("55000", source_function="LockAcquireExtended"),
    error_of("XX000", source_function="GetNewTransactionId"),
    error_of("0A000", "cannot access unlogged relations during recovery"),
    *(psycopg.OperationalError(), psycopg.InterfaceError()),
    *(db.OperationalError(), db.InterfaceError()),
]
CONFLICTS = [
    *map(error_of, ["26000", "42P05", "42P01", "23514", "42501"]),
    *map(error_of, ["40001", "53400", "55000", "55P03", "57014"]),
    *(error_of(code, severity="FATAL") for code in ("25P03", "25P04")),
]
FAULTS = [
    *map(error_of, ["0A000", "XX000", "23505", "25P02"]),
    error_of("22P02", 'invalid input: "during recovery"'),
    *(psycopg.ProgrammingError(), db.ProgrammingError(), OSError()),
]


@pytest.mark.parametrize(
    ("causes", "verdict"),
    [(OUTAGES, (True, True)), (CONFLICTS, (False, True)), (FAULTS, (False, False))],
    ids=["outages", "conflicts", "faults"],
)
def test_an_error_is_classified_through_any_wrappers_of_django(causes, verdict):
    for cause in causes:
        for error in (cause, wrapped(wrapped(cause))):
            assert (is_unavailable(error), is_transient(error)) == verdict, repr(cause)


def test_a_projects_own_error_is_no_outage_whatever_caused_it():
    error = ValueError()
    error.__cause__ = psycopg.OperationalError()

    assert not is_transient(error)


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (errors.ReadOnlySqlTransaction("why"), psycopg.OperationalError),
        (wrapped(errors.ReadOnlySqlTransaction("why")), db.OperationalError),
        (errors.AdminShutdown("why"), errors.AdminShutdown),
        (errors.UndefinedTable("why"), errors.UndefinedTable),
    ],
)
def test_only_outages_become_operational_errors(error, kind):
    with pytest.raises(kind, match="why"), outages_as_operational():
        raise error
