"""An outage of its own database costs a job no attempt, but no job is excused forever."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.db import DatabaseError, OperationalError, connection, connections, transaction

from django_pgjobs import JobContext, Retry, Snooze
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import JobInterrupted, JobTimeout
from django_pgjobs.models import ActiveJob
from django_pgjobs.worker.attempts import Phase
from django_pgjobs.worker.run.outcomes.failures import classify
from tests.worker.attempts import started
from tests.worker.finishing import claim
from tests.worker.running import run, run_attempt
from tests.worker.slots import query

__all__ = ["run"]


def lose_connection():
    query("SELECT pg_terminate_backend(pg_backend_pid())")


def write_to_standby():
    with transaction.atomic():
        query("SET TRANSACTION READ ONLY; DELETE FROM auth_group")


def wrap_the_error():
    try:
        lose_connection()
    except OperationalError as error:
        raise RuntimeError("The report failed.") from error


def lose_another_database():
    other = connections.create_connection("default")
    other.settings_dict = {**other.settings_dict, "NAME": "no_such_database"}
    other.ensure_connection()


def time_out():
    query("SET statement_timeout = 1; SELECT pg_sleep(10)")


@pytest.mark.slow
@pytest.mark.parametrize("handler", [lose_connection, write_to_standby, wrap_the_error])
def test_a_job_is_excused_five_times(run, handler):
    assert run(handler) == ["released"] * 5 + ["failed"] * 2


@pytest.mark.parametrize("handler", [lose_another_database, time_out])
def test_other_database_errors_count(run, handler):
    assert run(handler) == ["failed"] * 2


@pytest.mark.parametrize("options", [{"max_attempts": 1}, {"discard_on": OperationalError}])
def test_a_job_that_must_not_run_again_is_not_excused(run, options):
    assert run(lose_connection, **options) == ["failed"]


def test_a_snooze_restores_the_excuses(run):
    def handler(context: JobContext):
        if context.claims == 6:
            raise Snooze(timedelta(0))
        if context.claims < 8:
            lose_connection()

    assert run(handler) == ["released"] * 5 + ["snoozed", "released"]


@pytest.mark.parametrize(("excused", "outcome"), [(4, "released"), (5, "failed")])
def test_progress_does_not_restore_the_excuses(connect, declare, background, excused, outcome):
    @declare
    def handler(context: JobContext):
        context.save_cursor(7)
        write_to_standby()

    handler.enqueue()
    ActiveJob.objects.update(meta={"outages": {"interrupted": excused}})

    ending = background(run_attempt, claim(connect()), registry).result()

    assert ending.outcome == outcome


@pytest.mark.parametrize(("excused", "seconds"), [(0, 1), (4, 5), (50, 30)])
def test_the_delay_grows_with_each_excuse_up_to_a_limit(excused, seconds):
    attempt = started(meta=json.dumps({"outages": {"unstarted": excused}}))
    attempt.phase = Phase.CLAIMED

    ending = classify(attempt, JobInterrupted("Not started."))

    assert (ending.delay, ending.fingerprint) == (timedelta(seconds=seconds), None)
    assert json.loads(ending.outages) == {"unstarted": excused + 1}


def test_an_outage_is_recognized_behind_another_error(connect, declare, background):
    declare(wrap_the_error).enqueue()

    assert background(run_attempt, claim(connect()), registry).result().outcome == "released"


def test_a_refused_connection_has_excuses_of_its_own(connect, declare, background):
    @declare
    def handler():
        other = connections.create_connection("default")
        # The server is no standby, so libpq refuses it.
        other.settings_dict = {
            **other.settings_dict,
            "OPTIONS": {"target_session_attrs": "standby"},
        }
        other.ensure_connection()

    handler.enqueue()
    ActiveJob.objects.update(meta={"outages": {"interrupted": 5}})

    ending = background(run_attempt, claim(connect()), registry).result()

    assert ending.outcome == "released"


def test_a_timeout_that_breaks_the_connection_counts(run):
    def handler():
        try:
            raise JobTimeout("Too slow.")
        finally:
            lose_connection()

    assert run(handler) == ["failed"] * 2


def test_a_connection_that_a_force_stop_breaks_counts(connect, declare, background):
    declare(lose_connection).enqueue()
    attempt = claim(connect())
    attempt.context._is_cut_short = True

    assert background(run_attempt, attempt, registry).result().outcome == "failed"


def test_a_checkpoint_is_saved_on_a_new_connection(run):
    def handler(context: JobContext):
        connection.ensure_connection()
        connection.connection.execute("SET default_transaction_read_only = on")
        context.save_cursor(7)
        assert context.cursor == 7

    assert run(handler, max_attempts=1) == []


def test_an_outage_counts_if_it_is_elsewhere_or_the_handler_asks_for_a_retry(db, monkeypatch):
    with pytest.raises(DatabaseError) as raised:
        write_to_standby()
    retry, unstarted = Retry(), started(max_attempts=1)
    retry.__cause__, unstarted.phase = raised.value, Phase.CLAIMED

    assert classify(started(), raised.value).outcome == "released"
    assert classify(unstarted, raised.value).outcome == "released"
    assert classify(started(), retry).outcome == "failed"
    for key in ("HOST", "PORT", "NAME", "USER"):
        with monkeypatch.context() as patch:
            patch.setattr(
                connections["default"], "settings_dict", connection.settings_dict | {key: "other"}
            )
            assert classify(started(), raised.value).outcome == "failed"
