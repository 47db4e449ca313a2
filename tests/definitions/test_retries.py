"""Retry policies: which errors are retried, and when."""

from __future__ import annotations

import logging
from datetime import timedelta

import django.core.exceptions
import django.db
import django.db.transaction
import psycopg
import pydantic
import pytest

from django_pgjobs import Backoff, Retry
from django_pgjobs.conf import LONGEST_DURATION
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.retries import chosen_delay, is_retryable, retry_duration
from django_pgjobs.exceptions import (
    InvalidHandler,
    InvalidOption,
    InvalidPayload,
    JobTimeout,
    LeaseLost,
    UndecodablePayload,
)

pytestmark = pytest.mark.quick

SECOND = timedelta(seconds=1)


class Order(pydantic.BaseModel):
    lines: list[int]


class OrderLost(ValueError):
    """An exception defined by a project."""


class SlowValidation(django.core.exceptions.ValidationError, TimeoutError):
    """Has both bases; the first one takes precedence."""


def pydantic_error():
    with pytest.raises(pydantic.ValidationError) as caught:
        Order(lines="none")
    return caught.value


def database_error(kind, cause, message="no"):
    """Return an error as Django raises it."""
    error = kind(message)
    error.__cause__ = cause(message)
    return error


@pytest.mark.parametrize(
    "error",
    [
        django.core.exceptions.ValidationError("no"),
        UndecodablePayload("no"),
        InvalidPayload("no"),
        InvalidHandler("no"),
        InvalidOption("no"),
        pydantic.PydanticUserError("no", code=None),
        SlowValidation("slow"),
        ExceptionGroup("no", [django.core.exceptions.ValidationError("no")]),
    ],
    ids=lambda error: f"{type(error).__module__}.{error!r}",
)
def test_a_permanent_error_is_not_retried(error):
    assert not is_retryable(error)


def test_a_pydantic_error_is_not_retried():
    assert not is_retryable(pydantic_error())


@pytest.mark.parametrize(
    "error",
    [
        ConnectionResetError("no"),
        TimeoutError("no"),
        JobTimeout(),
        django.db.OperationalError("no"),
        django.db.InterfaceError("no"),
        django.db.IntegrityError("no"),
        django.db.transaction.TransactionManagementError("no"),
        psycopg.OperationalError("no"),
        ValueError("no"),
        OrderLost("no"),
        LeaseLost("no", job_id=1, fence_token=1),
        SystemExit(1),
        Retry("no"),
        ExceptionGroup("no", [InvalidPayload("no"), TimeoutError("no")]),
    ],
    ids=lambda error: f"{type(error).__module__}.{error!r}",
)
def test_transient_and_unknown_errors_are_retried(error):
    assert is_retryable(error)


@pytest.mark.parametrize(
    "cause",
    [
        psycopg.errors.UndefinedTable,
        psycopg.errors.UndefinedColumn,
        psycopg.errors.UndefinedFunction,
        psycopg.errors.UndefinedObject,
        psycopg.errors.InvalidSchemaName,
        psycopg.errors.InsufficientPrivilege,
        psycopg.errors.InvalidSqlStatementName,
        psycopg.errors.DuplicatePreparedStatement,
        psycopg.errors.FeatureNotSupported,
    ],
)
def test_errors_caused_by_a_migration_or_pooler_are_retried(cause):
    assert is_retryable(cause("no"))
    assert is_retryable(database_error(django.db.ProgrammingError, cause))


@pytest.mark.parametrize(
    "error",
    [
        django.core.exceptions.FieldError("no"),
        django.core.exceptions.FieldDoesNotExist("no"),
        django.db.ProgrammingError("no"),
        django.db.NotSupportedError("no"),
        database_error(django.db.ProgrammingError, psycopg.errors.SyntaxError, "syntax"),
        psycopg.errors.SyntaxError("no"),
        psycopg.NotSupportedError("no"),
    ],
    ids=lambda error: f"{type(error).__module__}.{error!r}",
)
def test_a_mistake_in_a_query_is_retried_unless_the_job_discards_it(error):
    assert is_retryable(error)
    assert not is_retryable(error, discard_on=(type(error),))


def test_job_options_override_the_defaults():
    validation = django.core.exceptions.ValidationError("no")

    assert is_retryable(validation, retry_on=(Exception,))
    assert not is_retryable(TimeoutError("no"), discard_on=(OSError,))


def test_the_nearest_class_decides():
    lists = {"retry_on": (OSError,), "discard_on": (FileNotFoundError, Exception)}

    assert is_retryable(PermissionError("no"), **lists)
    assert not is_retryable(FileNotFoundError("no"), **lists)
    assert not is_retryable(ValueError("no"), **lists)


def test_a_handler_that_asks_for_it_is_retried_whatever_the_lists_say():
    assert is_retryable(Retry("no"), discard_on=(Exception,))


def test_a_group_is_judged_by_its_own_class_first():
    group = ExceptionGroup("no", [TimeoutError("no")])

    assert not is_retryable(group, discard_on=(ExceptionGroup,))
    assert not is_retryable(group, discard_on=(TimeoutError,))


# Delays


def test_exponential_backoff_is_computed_by_the_server():
    assert chosen_delay(Backoff(base=SECOND, cap=SECOND), 1, ValueError()) is None
    assert chosen_delay(None, 1, ValueError()) is None


def test_a_fixed_delay_is_always_the_same():
    assert {chosen_delay(SECOND, attempt, ValueError()) for attempt in (1, 7, 10_000)} == {SECOND}


def test_a_function_sees_the_attempt_and_the_error():
    def backoff(attempt, error):
        return attempt * error.args[0]

    assert chosen_delay(backoff, 3, ValueError(SECOND)) == 3 * SECOND


@pytest.mark.parametrize(
    ("returned", "delay"),
    [(-SECOND, timedelta(0)), (timedelta.max, LONGEST_DURATION), (timedelta.min, timedelta(0))],
)
def test_what_a_function_returns_is_bounded(returned, delay):
    assert chosen_delay(lambda attempt, error: returned, 1, ValueError()) == delay


@pytest.mark.parametrize("returned", [None, True, "soon"])
def test_a_function_that_returns_no_duration_uses_the_default(returned, caplog):
    with caplog.at_level(logging.ERROR):
        assert chosen_delay(lambda attempt, error: returned, 1, ValueError()) is None

    assert f"{returned!r} is not a duration" in caplog.text


def test_a_function_that_raises_uses_the_default(caplog):
    def backoff(attempt, error):
        return SECOND * 2**attempt

    with caplog.at_level(logging.ERROR):
        assert chosen_delay(backoff, 10_000, ValueError()) is None

    assert "OverflowError" in caplog.text


# Declarations


def define(**options):
    return JobDefinition(name="x", function=lambda_free, **options)


def lambda_free():
    pass


def test_one_class_or_several_may_be_named():
    definition = define(retry_on=OSError, discard_on=[ValueError, TypeError])

    assert definition.retry_on == (OSError,)
    assert definition.discard_on == (ValueError, TypeError)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"retry_on": "OSError"}, "retry_on .*'OSError'"),
        ({"discard_on": [int]}, "discard_on .*<class 'int'>"),
        ({"retry_on": OSError("no")}, r"retry_on .*OSError\('no'\)"),
        ({"retry_on": [KeyboardInterrupt]}, "retry_on .*KeyboardInterrupt"),
        ({"retry_on": OSError, "discard_on": OSError}, "OSError .*retry_on .*discard_on"),
        ({"backoff": [5]}, r"backoff .*not \[5\]"),
        ({"backoff": -SECOND}, "backoff .*days=-1"),
        ({"backoff": timedelta.max}, "backoff .*36525"),
    ],
    ids=repr,
)
def test_an_invalid_option_is_rejected(options, problem):
    with pytest.raises(InvalidHandler, match=f"'x': {problem}"):
        define(**options)


@pytest.mark.parametrize(
    ("base", "cap", "problem"),
    [
        (None, SECOND, "not None"),
        (SECOND, timedelta.max, "days=999999999"),
        (-SECOND, SECOND, "days=-1"),
        (2 * SECOND, SECOND, "0:00:02.*cap.*0:00:01"),
    ],
)
def test_an_invalid_backoff_is_rejected(base, cap, problem):
    with pytest.raises(InvalidHandler, match=f"Backoff: base .*{problem}"):
        Backoff(base=base, cap=cap)


def test_retry_on_applies_to_the_members_of_a_group():
    assert is_retryable(ExceptionGroup("no", [InvalidPayload("no")]), retry_on=(InvalidPayload,))


@pytest.mark.parametrize(
    ("policy", "duration"),
    [(10, 30 * SECOND), (Backoff(base=2, cap=6), 6 * SECOND), (lambda attempt, error: 1, None)],
)
def test_the_retry_duration_is_the_average_sum_of_the_delays(policy, duration):
    assert retry_duration(policy, max_attempts=4) == duration


@pytest.mark.parametrize("delay", [0, 0.5, "5s", LONGEST_DURATION])
def test_any_duration_within_the_bounds_is_a_backoff(delay):
    fixed = chosen_delay(define(backoff=delay).backoff, 1, ValueError())

    assert fixed == Backoff(base=delay, cap=delay).cap


def test_the_backoff_of_a_late_attempt_does_not_overflow():
    assert retry_duration(Backoff(base=2, cap=2), max_attempts=1101) == 1100 * SECOND
