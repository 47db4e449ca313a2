"""pgjobs_why and health advise a redrive only if it works, and warn if it may repeat work."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import enqueue_batch, operations
from django_pgjobs.conf import get_settings
from django_pgjobs.exceptions import OperationError
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.states import Outcome
from tests import factories
from tests.app.jobs import noop
from tests.worker.dependents import die
from tests.worker.turns import worker

__all__ = ["worker"]

HOUR = timedelta(hours=1)

WARNING = "may already have"


def why(job) -> str:
    return " ".join(diagnose(job.id).reasons)


def health(worker) -> str:
    problems = read_health(worker.connection, get_settings()).problems
    (text,) = (one.detail for one in problems if one.kind == Kind.DEAD_JOBS)
    return text


@pytest.mark.slow
@pytest.mark.parametrize("is_batch", [False, True])
def test_the_advice_for_a_dependent_names_the_job_that_failed(worker, is_batch):
    first = enqueue_batch([noop.prepare()]) if is_batch else noop.enqueue()
    third = noop.using(after=noop.using(after=first).enqueue()).enqueue()
    (failed,) = worker.begin()
    die(worker, failed)

    assert why(third).count("pgjobs_redrive") == 1
    assert why(third).endswith(f"pgjobs_redrive {failed.id}")

    operations.purge(failed.id)
    assert "pgjobs_redrive" not in why(third)
    assert "enqueue it again" in why(third)


def test_a_fallback_is_named_once_it_has_started(worker):
    wire = noop.enqueue()
    check = noop.using(after_failed=wire).enqueue()
    die(worker, *worker.begin())
    assert f"#{check.id} " not in why(wire)

    worker.drain()

    assert f"#{check.id} " in why(wire)


def test_an_unfinished_duplicate_is_named(worker):
    job = factories.dead_job(idempotency_key="k")
    holder = factories.pending_job(idempotency_key="k")

    assert f"#{holder.id} " in why(job)
    assert "pgjobs_redrive" not in why(job)


@pytest.mark.slow
def test_no_redrive_is_advised_while_a_completed_duplicate_holds_the_key(worker, declare):
    @declare(unique_by=[], unique_for=HOUR)
    def monthly() -> None: ...

    job = monthly.enqueue()
    die(worker, *worker.begin())
    assert "then retry" in health(worker)
    holder = monthly.enqueue()
    worker.drain()

    assert f"#{holder.id} " in why(job)
    assert "pgjobs_redrive" not in why(job)
    assert "then retry" not in health(worker)

    worker.connection.execute("UPDATE job_keys SET expires_at = taken_at")
    assert "pgjobs_redrive" in why(job)
    assert "then retry" in health(worker)


def test_an_erased_job_can_be_neither_redriven_nor_cloned(worker):
    job = factories.dead_job(meta={"tags": ["jane"]})
    operations.erase(operations.Person(tag="jane"))

    assert "then retry" not in health(worker)
    with pytest.raises(OperationError, match="were erased"):
        operations.clone(job.id)


@pytest.mark.parametrize(
    ("error", "warns"),
    [("django_pgjobs.exceptions.LeaseLost", True), ("builtins.KeyError", False)],
)
def test_an_interrupted_job_gets_a_warning(worker, error, warns):
    job = factories.dead_job(error_class=error)

    assert (WARNING in why(job), WARNING in health(worker)) == (warns, warns)


def test_a_cancelled_job_gets_a_warning_if_it_has_ever_started(worker):
    started, waiting = noop.enqueue(), noop.using(delay=HOUR).enqueue()
    (attempt,) = worker.begin()
    operations.cancel([started, waiting])
    worker.fail(attempt, outcome=Outcome.CANCELLED)

    assert (WARNING in why(started), WARNING in why(waiting)) == (True, False)

    operations.redrive(started)
    operations.cancel(started)
    assert WARNING in why(started)
