"""An erased task ends its result, its chain and its chord, and leaves no personal data."""

from __future__ import annotations

import os
from collections import OrderedDict
from datetime import date, timedelta
from decimal import Decimal
from types import SimpleNamespace
from uuid import uuid4

import pytest
from celery import chord, group
from django.core.management import CommandError, call_command
from kombu import serialization
from kombu.utils import json

from django_pgjobs import operations
from django_pgjobs.celery import ResultBackend
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations.actions import erasure
from django_pgjobs.operations.actions.cancellations import cancel_with_cause
from django_pgjobs.operations.privacy.erased_tasks import task_outline
from django_pgjobs.operations.privacy.erasure_search import Search
from django_pgjobs.states import EndReason
from django_pgjobs.store.operations.administer import Cause
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.admin.conftest import url
from tests.celery.transport.personal_data import EMAIL, FORMATS, tables_with, waiting, wire
from tests.celery.transport.roles import acting_as
from tests.store import rows
from tests.tiers import sample

from . import tasks

__all__ = ["wire"]

pytestmark = pytest.mark.django_db


def add_user():
    return {"user": EMAIL}


@pytest.fixture(autouse=True)
def _configured(app, settings, monkeypatch):
    # Results then include the arguments.
    monkeypatch.setitem(app.conf, "result_extended", True)
    settings.PGJOBS = {**settings.PGJOBS, "META_PROCESSORS": [f"{__name__}.add_user"]}
    # It declares the hooks.
    run_jobs()


@pytest.fixture(params=["the hook runs afterward", "the hook runs meanwhile"])
def erase(request):
    """Return a function that erases the person, and checks that no table has the text."""

    def erase():
        if request.param == "the hook runs meanwhile":
            cancel_with_cause(
                None, [ActiveJob.objects.get().pk], Cause(EndReason.ERASED), reason=""
            )
            run_jobs()
        operations.erase(operations.Person(text=EMAIL))
        assert tables_with(EMAIL) == []
        run_jobs()
        assert tables_with(EMAIL) == []

    return erase


def test_the_hook_is_not_counted():
    waiting().delay()
    person = operations.Person(text=EMAIL)

    assert erasure.preview(person).jobs == operations.erase(person).jobs == 1


def test_the_result_is_revoked(erase):
    result = waiting().delay()

    erase()

    assert result.state == "REVOKED"


def test_the_rest_of_a_chain_is_revoked(erase):
    result = (waiting() | tasks.keep.s(EMAIL) | tasks.keep.s()).delay()

    erase()

    assert (result.state, result.parent.state) == ("REVOKED", "REVOKED")


@pytest.mark.parametrize("is_chain", [False, True])
def test_a_chord_fails_and_calls_its_errbacks_that_have_no_arguments(app, erase, is_chain):
    member = waiting() | tasks.keep.s() if is_chain else waiting()
    body = tasks.keep.s(EMAIL).on_error(tasks.on_error.s()).on_error(tasks.keep.si(EMAIL))
    result = chord([tasks.add.s(1, 2), member], body, app=app).delay()
    run_jobs()

    erase()

    assert result.state == "FAILURE"
    assert tasks.events == [("add", 1, 2), ("errback", "ChordError")]


def test_a_group_later_in_the_chain_does_not_wait(app, erase):
    result = (waiting() | group([tasks.keep.s(EMAIL), tasks.keep.s()], app=app)).delay()

    erase()

    assert [one.state for one in result.results] == ["REVOKED", "REVOKED"]


def test_an_outline_has_the_ids_and_options_of_a_canvas_but_no_arguments(app):
    errback = tasks.keep.si().set(queue="alarms")
    later = chord(
        [tasks.keep.s(EMAIL).set(task_id="member")], tasks.keep.s().set(task_id="body"), app=app
    )
    waiting().apply_async(
        link_error=[errback, tasks.keep.si(to=EMAIL)], chain=[later], group_index=3
    )

    outline = task_outline(ActiveJob.objects.get())

    (kept,) = outline["errbacks"]
    assert (kept["options"]["queue"], kept["immutable"], outline["group_index"]) == (
        "alarms",
        True,
        3,
    )
    assert all(f"'task_id': '{name}'" in str(outline) for name in ("member", "body"))
    assert EMAIL not in str(outline)


def test_a_pickled_task_is_revoked(app, erase, monkeypatch):
    monkeypatch.setitem(app.conf, "result_extended", False)
    result = waiting().apply_async(serializer="pickle")

    erase()

    assert result.state == "REVOKED"


def test_a_task_id_with_the_text_is_erased_too():
    waiting().apply_async(task_id=f"welcome {EMAIL}")

    operations.erase(operations.Person(text=EMAIL))

    assert "jobs_completed" not in tables_with(EMAIL)


def test_the_admin_role_can_erase_an_encrypted_task(settings, admin_client):
    settings.PGJOBS = {**settings.PGJOBS, "ENCRYPT": True, "ENCRYPTION_KEYS": [new_key()]}
    result = (waiting() | tasks.keep.s()).delay()
    job = ActiveJob.objects.get()

    with acting_as("admin"):
        operations.erase(operations.Person(text=EMAIL))

    assert admin_client.get(url("completedjob", "change", job.pk)).status_code == 200
    run_jobs()
    assert result.state == "REVOKED"


def erased(**person):
    person = operations.Person(**person)
    count = erasure.preview(person).jobs
    done = operations.erase(person)
    assert (done.jobs, done.unreadable + done.undecoded) == (count, [])
    return count


class TestFinding:
    @pytest.mark.parametrize(
        ("wire", "encrypts"),
        [
            *sample((one, False) for one in FORMATS),
            *sample([("json", True), ("pickle gzip", True)]),
        ],
        indirect=["wire"],
    )
    def test_arguments_in_any_format(self, settings, wire, encrypts):
        settings.PGJOBS = {**settings.PGJOBS, "ENCRYPT": encrypts, "ENCRYPTION_KEYS": [new_key()]}
        for args, kwargs in [([42, 1], {}), ([], {"x": "42"}), ([1, 42], {}), ([["Zoë Li"]], {})]:
            tasks.add.app.send_task("shop.add", args, kwargs, argsrepr="hidden", **wire)

        assert erased(arguments={"x": "42"}) == 2
        assert erased(text="ZOË LI") == 1
        assert ActiveJob.objects.of_job("shop.add").count() == 1

    @pytest.mark.parametrize("serializer", ["pickle", "json"])
    def test_a_uuid_for_a_bound_task(self, serializer):
        tasks.count_down.apply_async([key := uuid4()], serializer=serializer)
        tasks.count_down.apply_async([float("nan")], serializer=serializer)

        assert erased(arguments={"number": key.hex}) == 1

    def test_arguments_of_tasks_that_are_not_sent_yet(self):
        (tasks.keep.s() | tasks.add.si(42, 1)).delay()
        (tasks.keep.s() | tasks.add.s(x=42)).delay()
        tasks.add.starmap([(1, 2), (42, 1)]).delay()
        tasks.add.map([1, 42]).delay()
        # This one is y.
        (tasks.keep.s() | tasks.add.s(42)).delay()

        assert erased(arguments={"x": 42}) == 4

    def test_a_pickled_date_or_decimal(self):
        tasks.add.apply_async([date(2020, 1, 2), 0], serializer="pickle")
        tasks.add.apply_async([0, Decimal("1.50")], serializer="pickle")

        assert erased(arguments={"x": "2020-01-02", "y": "1.5"}) == 2

    def test_a_text_in_a_header(self):
        tasks.keep.apply_async(headers={"customer": "Malcolm"})

        assert erased(text="Malcolm") == 1

    def test_pickled_objects_without_running_their_code(self, tmp_path):
        class Folder:
            def __reduce__(self):
                return os.mkdir, (str(tmp_path / "made"),)

        user = SimpleNamespace(names=OrderedDict(full="Zoë Li"), home=Folder())
        user.manager = user
        tasks.keep.apply_async([user], serializer="pickle", argsrepr="hidden")

        assert erased(text="someone else") == 0
        assert erased(text="Zoë Li") == 1
        assert not (tmp_path / "made").exists()

    def test_an_unknown_serializer_is_reported(self):
        serialization.register("gone", lambda value: b"???", None, "application/x-gone", "binary")
        tasks.keep.apply_async(serializer="gone")
        serialization.unregister("gone")
        job = ActiveJob.objects.get()
        tasks.keep.delay("Malcolm")

        with pytest.raises(CommandError, match=f"job {job.pk}"):
            call_command("pgjobs_erase", "--text", "Malcolm", "--no-input")

        assert tables_with("Malcolm") == []


def store_result(task_id, result):
    key, data = f"celery-task-meta-{task_id}", json.dumps(result).encode()
    rows.insert("pgjobs_celery_results", key=key, is_success=False, result=data)


class TestResults:
    def test_that_of_an_erased_task_is_deleted(self, app, monkeypatch):
        monkeypatch.setitem(app.conf, "result_extended", False)
        theirs, other = tasks.add.delay(42, 1), tasks.add.delay(1, 42)
        run_jobs()

        assert erased(arguments={"x": 42}) == 1
        assert (theirs.state, other.state) == ("PENDING", "SUCCESS")

    def test_one_with_the_text_erases_its_job(self):
        tasks.add.delay("Mal", "colm")
        run_jobs()

        assert erased(text="Malcolm") == 1
        assert tables_with("colm") == []

    def test_one_without_a_job_is_found_in_any_format(self, app, wire, monkeypatch):
        monkeypatch.setitem(app.conf, "result_compression", wire.get("compression"))
        options = {"global_keyprefix": "shop"}
        monkeypatch.setitem(app.conf, "result_backend_transport_options", options)
        backend = ResultBackend(app=app, serializer=wire["serializer"])
        backend.mark_as_done("theirs", {"name": "Zoë Li"})
        backend.mark_as_done("other", {"name": "Al"})
        of_tenant = Search((operations.Person(text="Zoë Li"),), frozenset({7}))

        assert of_tenant.find_results_without_job() == []
        assert erased(text="Zoë Li") == 1
        assert (backend.get_state("theirs"), backend.get_state("other")) == ("PENDING", "SUCCESS")

    def test_one_is_found_by_its_id_traceback_or_keyword_argument(self):
        results = {
            "Malcolm": {"status": "REVOKED"},
            "a": {"traceback": "Malcolm"},
            "b": {"kwargs": {"to": "Malcolm"}},
            "c": ["Malcolm"],
        }
        for task_id, result in results.items():
            store_result(task_id, result)

        assert erased(text="Malcolm") == 4
        assert rows.select("key", "pgjobs_celery_results") == []

    def test_that_of_a_revoked_task_is_kept_unless_it_has_arguments(self):
        for name, value in {"args": [1], "kwargs": {"x": 1}, "queue": "mail"}.items():
            factories.cancelled_job(meta={"celery": name, "tags": ["jane"]})
            store_result(name, {"status": "REVOKED", name: value})

        assert erased(tag="jane") == 3
        assert rows.select("key", "pgjobs_celery_results") == ["celery-task-meta-queue"]

    def test_extended_ones_are_found_by_argument(self):
        result = tasks.add.delay(42, 1)
        run_jobs()
        CompletedJob.objects.all().delete()

        assert erased(arguments={"x": 42}) == 1
        assert result.state == "PENDING"

    def test_a_failed_chord_loses_its_copy_of_the_error(self, app):
        theirs = chord([tasks.add.s(42, None), tasks.add.s(1, 2)], tasks.keep.s(), app=app).delay()
        other = chord([tasks.add.s(43, None), tasks.add.s(1, 2)], tasks.keep.s(), app=app).delay()
        run_jobs(raise_errors=False)

        assert erased(arguments={"x": 42}) == 1
        assert (theirs.state, other.state) == ("PENDING", "FAILURE")

    def test_a_failed_chain_loses_its_copies_of_the_error(self):
        result = (tasks.add.s(42, None) | tasks.keep.s() | tasks.keep.s()).delay()
        run_jobs(raise_errors=False)

        assert erased(arguments={"x": 42}) == 1
        assert (result.parent.state, result.state) == ("PENDING", "PENDING")

    def test_an_open_chord_loses_its_copy_and_fails(self, app):
        header = [tasks.add.s("Mal", "colm"), tasks.add.s(1, 2).set(countdown=60)]
        result = chord(header, tasks.keep.s(), app=app).delay()
        run_jobs()

        assert erased(text="Malcolm") == 1
        assert tables_with("Malcolm") == []
        advance(timedelta(minutes=2))
        run_jobs()
        assert result.state == "FAILURE"
        assert "erased" in str(result.result)
