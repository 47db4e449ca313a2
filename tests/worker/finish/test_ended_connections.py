"""An error that ends the connection is an outage, unless one row causes it every time."""

from __future__ import annotations

from contextlib import closing
from types import SimpleNamespace

import psycopg
import pytest
from django.db import Error, connections
from django.db.backends.signals import connection_created

from django_pgjobs.arguments.payloads import not_stored_reason
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.retries import is_retryable
from django_pgjobs.handler.output import Section
from django_pgjobs.management.preflight import wait_for_schema
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.states import Outcome
from django_pgjobs.store.connections.outages import is_transient, is_unavailable
from django_pgjobs.store.connections.pipelines import execute_pipelined
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.store.finish.finishing import Success, UnsuccessfulEnding
from django_pgjobs.worker.attempts import AttemptsInFlight
from django_pgjobs.worker.capacity import PoolLoad
from tests import factories
from tests.chaos.proxy import Proxy
from tests.worker.finishing import claim, new_finisher
from tests.worker.running import run
from tests.worker.slots import query

__all__ = ["run"]

#: Enough failures to split a batch and to replace a result, if a row were to blame.
LONG = 20


def fatal(sqlstate="XX000"):
    """Return PL/pgSQL that ends the session with an error, as a pooler would."""
    return f"SET exit_on_error = on; RAISE USING ERRCODE = '{sqlstate}', MESSAGE = 'Goodbye';"


def as_statement(code):
    return f"DO $$ BEGIN {code} END $$"


@pytest.fixture
def sabotage(connection):
    """Return a function that runs code before inserts into a table, while a condition holds."""

    def sabotage(table, each, condition, code):
        connection.execute(
            "CREATE SCHEMA sabotage; CREATE SEQUENCE sabotage.calls; "
            "CREATE FUNCTION sabotage.strike() RETURNS trigger LANGUAGE plpgsql AS "
            f"$$ BEGIN IF {condition} THEN {code} END IF; RETURN NEW; END $$; "
            f"CREATE TRIGGER strike BEFORE INSERT ON {table} FOR EACH {each} "
            "EXECUTE FUNCTION sabotage.strike()"
        )

    yield sabotage
    connection.execute("DROP SCHEMA IF EXISTS sabotage CASCADE")


@pytest.fixture
def attempts(connection):
    claimed = []
    for _ in range(2):
        factories.pending_job()
        claimed.append(claim(connection))
    return claimed


def finish(attempts, outcomes, text=None):
    """Write outcomes as the finisher's thread does, but without its pauses."""
    in_flight = AttemptsInFlight({"threads": PoolLoad(10)})
    in_flight.add(attempts)
    with closing(Session("default", "pgjobs test")) as session:
        finisher = new_finisher(in_flight, session)
        if text:
            finisher.output.add(Text(attempts[0].key), Section(0, in_step=False), text)
        for ended in zip(attempts, outcomes, strict=True):
            finisher.submit(*ended)
        for _ in range(3 * LONG):
            try:
                return finisher.take_step()
            except psycopg.Error as error:
                session.note_error(error)
    pytest.fail("The finisher is stuck.")


class Text(SimpleNamespace):
    __hash__ = object.__hash__

    def __init__(self, key):
        super().__init__(key=key, claims=1, encrypts=False)


def successes(attempts):
    return [Success(*attempt.key, "7") for attempt in attempts]


def results(attempts):
    jobs = CompletedJob.objects.in_bulk()
    return [jobs[attempt.job.id].result for attempt in attempts]


@pytest.mark.parametrize(
    ("each", "condition", "sqlstate"),
    [
        ("STATEMENT", f"nextval('sabotage.calls') <= {LONG}", "XX000"),
        ("STATEMENT", f"nextval('sabotage.calls') <= {LONG}", "25P03"),
        ("ROW", "nextval('sabotage.calls') <= 3", "XX000"),
        ("ROW", f"nextval('sabotage.calls') <= {LONG}", "53100"),
    ],
    ids=["full pool", "frozen worker", "bad luck", "full disk"],
)
def test_outcomes_wait_for_the_end_of_an_outage(attempts, sabotage, each, condition, sqlstate):
    sabotage("jobs_completed", each, condition, fatal(sqlstate))

    finish(attempts, successes(attempts))

    assert results(attempts) == [7, 7]


def test_a_failure_keeps_its_message(attempts, sabotage):
    sabotage("job_attempts", "ROW", "nextval('sabotage.calls') <= 3", fatal())
    job_id, token = attempts[0].key
    failure = UnsuccessfulEnding(
        id=job_id, fence_token=token, outcome=Outcome.FAILED, may_retry=False, error_message="Own"
    )

    finish(attempts[:1], [failure])

    assert CompletedJob.objects.get().error_message == "Own"


@pytest.mark.parametrize(
    "code", [fatal(), "PERFORM pg_terminate_backend(pg_backend_pid());"], ids=["XX000", "57P01"]
)
class TestARowThatAlwaysEndsTheConnection:
    def test_its_result_is_replaced(self, attempts, sabotage, code):
        is_bad = f"NEW.id = {attempts[0].job.id} AND NEW.result::text = '7'"
        sabotage("jobs_completed", "ROW", is_bad, code)

        finish(attempts, successes(attempts))

        bad, good = results(attempts)
        assert "database" in not_stored_reason(bad)
        assert good == 7

    def test_it_is_given_up_if_that_does_not_help(self, attempts, sabotage, code):
        sabotage("jobs_completed", "ROW", f"NEW.id = {attempts[0].job.id}", code)

        finish(attempts, successes(attempts))

        assert ActiveJob.objects.get().id == attempts[0].job.id
        assert results(attempts[1:]) == [7]

    def test_output_does_not_hold_up_outcomes(self, attempts, sabotage, code, caplog):
        sabotage("pgjobs_output", "ROW", "true", code)

        finish(attempts, successes(attempts), text="Hello")

        assert results(attempts) == [7, 7]
        assert "rejected the output" in caplog.text


def test_output_waits_for_the_end_of_an_outage(attempts, sabotage, connection):
    sabotage("pgjobs_output", "STATEMENT", f"nextval('sabotage.calls') <= {LONG}", fatal())

    finish(attempts, successes(attempts), text="Hello")

    assert connection.execute("SELECT text FROM pgjobs_output").fetchall() == [("Hello",)]


@pytest.mark.slow
@pytest.mark.parametrize("sqlstate", ["XX000", "42000"])
def test_a_handler_whose_query_ends_the_connection_is_excused(run, sqlstate):
    def handler():
        query(as_statement(fatal(sqlstate)))

    assert run(handler) == ["released"] * 5 + ["failed"] * 2


def test_the_error_is_retried_on_a_connection_that_no_worker_watches(tables):
    with closing(connections.create_connection("default")) as other, pytest.raises(Error) as end:
        other.cursor().execute(as_statement(fatal("42000")))

    assert is_unavailable(end.value)
    assert is_retryable(end.value)


class Understatement(Proxy):
    """Calls a fatal error an ordinary one."""

    async def _pass(self, link, reader, writer, *, is_answer):
        write = writer.write
        writer.write = lambda data: write(data.replace(b"FATAL\0", b"ERROR\0"))
        await super()._pass(link, reader, writer, is_answer=is_answer)


@pytest.mark.parametrize(
    "send",
    [psycopg.Connection.execute, lambda own, text: execute_pipelined(own, [(text, {})])],
    ids=["alone", "pipelined"],
)
def test_the_severity_does_not_matter(connection, monkeypatch, send):
    with Understatement(connection.info.port) as proxy:
        monkeypatch.setitem(connections["default"].settings_dict, "PORT", proxy.port)
        with closing(Session("default", "pgjobs test")) as session:
            with pytest.raises(psycopg.InternalError) as kept:
                send(session.connection, as_statement("RAISE internal_error;"))
            with pytest.raises(psycopg.InternalError) as ended:
                send(session.connection, as_statement(fatal()))

    assert ended.value.diag.severity == "ERROR"
    assert is_unavailable(ended.value)
    assert not is_transient(kept.value)


def test_a_process_that_starts_during_the_outage_waits(tables, caplog):
    def end_once(connection, **kwargs):
        connection_created.disconnect(end_once)
        connection.cursor().execute(as_statement(fatal()))

    connection_created.connect(end_once)

    wait_for_schema(get_settings().database, is_stopped=lambda: False)

    assert "will retry: Goodbye" in caplog.text
