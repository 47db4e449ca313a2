"""Chains and chords after a task is cancelled, expires or is redriven."""

from __future__ import annotations

import pytest
from celery import _state, chord, group
from celery.backends.cache import CacheBackend
from celery.exceptions import Ignore
from django.db import connection

from django_pgjobs import operations
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.celery import CeleryChord
from django_pgjobs.monitoring.jobs.redrives import advise_redrive
from django_pgjobs.operations.actions.forecasts import CHORD_LOST, forecast_redrive
from django_pgjobs.store.gates.hooks import declare_hooks
from django_pgjobs.testing import run_jobs
from tests.tiers import sample

from . import tasks

pytestmark = pytest.mark.filterwarnings("ignore:task_allow_error_cb_on_chord_header")


@pytest.fixture(autouse=True)
def _project(db, app, monkeypatch):
    # Celery sends the tasks of a nested canvas with the current app.
    monkeypatch.setattr(_state._tls, "current_app", app)
    declare_hooks(connection, registry.hooks(queue="default", max_attempts=1))


def step():
    return tasks.add.si(1, 1)


def join(members, body):
    return chord(members, body, app=tasks.app)


def state_of(task_id):
    return tasks.add.AsyncResult(task_id).state


def count_errbacks():
    return [event[0] for event in tasks.events].count("errback")


CANVASES = {
    "chain": lambda first, last: first | step() | last,
    "chain to group": lambda first, last: first | group(step(), last),
    "chain to chord": lambda first, last: first | join([step(), step()], last),
    "chord": lambda first, last: join([first, step()], last),
    "chord to chain": lambda first, last: join([first, step()], step() | last),
    "chord to group": lambda first, last: join([first, step()], group(step(), last)),
    "chord to chord": lambda first, last: (
        join([first, step()], step()) | join([step(), step()], last)
    ),
    "chain in chord": lambda first, last: join([first | step(), step()], last),
    "chord in chord": lambda first, last: join([join([first, step()], step()), step()], last),
}


@pytest.mark.parametrize("how", sample(["cancelled", "expired"]))
@pytest.mark.parametrize("shape", CANVASES)
def test_a_canvas_ends_with_its_task_and_continues_after_a_redrive(shape, how):
    first = tasks.total.si([]).set(expires=-1 if how == "expired" else None)
    canvas = CANVASES[shape](first, tasks.add.si(3, 4).set(task_id="last"))
    canvas.on_error(tasks.on_error.s()).delay()
    job_id = ActiveJob.objects.get(job_name="shop.total").id
    if how == "cancelled":
        operations.cancel([job_id])

    run_jobs()

    assert state_of("last") in {"REVOKED", "FAILURE"}
    assert (CompletedJob.objects.get(pk=job_id).fingerprint == "expired") == (how == "expired")
    # Celery links an errback to each task of a group.
    assert count_errbacks() in ({1, 2} if shape == "chord to group" else {1})

    operations.redrive([job_id])
    run_jobs()

    assert (state_of("last"), tasks.events.count(("add", 3, 4))) == ("SUCCESS", 1)
    assert not CeleryChord.objects.exists()


def test_a_chain_ends_in_another_result_backend(app, monkeypatch):
    monkeypatch.setattr(tasks.add, "_backend", CacheBackend(app, backend="memory"))
    canvas = step().set(expires=-1) | group(step(), step().set(task_id="last"))
    canvas.on_error(tasks.on_error.s()).delay()

    run_jobs()

    assert (state_of("last"), count_errbacks()) == ("REVOKED", 1)


def test_a_chord_fails_once_and_waits_for_all_its_dead_members(monkeypatch):
    body = tasks.total.s().on_error(tasks.on_error.s())
    result = join([tasks.fail.s(), step(), tasks.fail.s()], body).delay()
    first, _, last = run_jobs(raise_errors=False)

    def redrive(run):
        operations.redrive([run.id])
        run_jobs(raise_errors=False)
        return state_of(result.id)

    assert redrive(last) == "FAILURE"
    monkeypatch.setattr(tasks.fail, "run", lambda: 10)
    assert [redrive(first), redrive(last)] == ["FAILURE", "SUCCESS"]
    assert (result.get(), count_errbacks()) == (22, 1)


@pytest.mark.parametrize("shape", ["chain", "chord", "chain in chord"])
def test_a_preview_says_when_the_chord_is_gone(shape):
    CANVASES[shape](tasks.fail.si(), step()).delay()
    dead = run_jobs(raise_errors=False)[0].id
    assert list(forecast_redrive([[dead]])[1]) == []

    CeleryChord.objects.all().delete()

    assert list(forecast_redrive([[dead]])[1]) == (
        [] if shape == "chain" else [(dead, CHORD_LOST)]
    )
    assert (CHORD_LOST in advise_redrive(CompletedJob.objects.get(pk=dead))) is (shape != "chain")


def ignore_once(monkeypatch, first=lambda task: None):
    """Make the next run of ``total`` call ``first`` and raise Ignore."""
    calls = [first]

    def run(values):
        if calls:
            calls.pop()(tasks.total)
            raise Ignore

    monkeypatch.setattr(tasks.total, "run", run)


@pytest.mark.parametrize("state", ["STARTED", "SUCCESS"])
@pytest.mark.parametrize("shape", ["chord", "chain in chord", "chord in chord"])
def test_an_ignored_member_is_dead_and_its_redrive_runs_the_body(monkeypatch, shape, state):
    ignore_once(monkeypatch, lambda task: task.update_state(state=state))
    CANVASES[shape](tasks.total.si([]), step().set(task_id="last")).delay()
    run_jobs(raise_errors=False)
    assert state_of("last") == "PENDING"

    operations.redrive([CompletedJob.objects.get(status="dead").pk])
    run_jobs()

    assert state_of("last") == "SUCCESS"


@pytest.mark.parametrize(
    "hand_on",
    [
        lambda task: task.replace(step() | step()),
        lambda task: task.signature_from_request().delay(),
        lambda task: task.backend.mark_as_done(task.request.id, 1, task.request),
    ],
    ids=["replaced", "sent again", "marked as done"],
)
def test_an_ignored_member_that_has_provided_for_its_chord_completes(monkeypatch, hand_on):
    ignore_once(monkeypatch, hand_on)
    CANVASES["chord"](tasks.total.si([]), step().set(task_id="last")).delay()

    run_jobs()

    assert state_of("last") == "SUCCESS"
    assert not CompletedJob.objects.filter(status="dead").exists()
