"""An erased task ends its result, its chain and its chord, and leaves no personal data."""

from __future__ import annotations

import pytest
from celery import chord, group
from django.db import connection

from django_pgjobs import operations
from django_pgjobs.administration import erasure
from django_pgjobs.administration.privacy.erased_tasks import REASON
from django_pgjobs.definitions.arguments.encryption import new_key
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url

from . import tasks
from .test_roles import acting_as

pytestmark = pytest.mark.django_db

EMAIL = "jane@example.com"


def add_user():
    return {"user": EMAIL}


@pytest.fixture(autouse=True)
def _configured(app, settings, monkeypatch):
    # Results then include the arguments.
    monkeypatch.setitem(app.conf, "result_extended", True)
    settings.PGJOBS = {**settings.PGJOBS, "META_PROCESSORS": [f"{__name__}.add_user"]}
    # It declares the hooks.
    run_jobs()


def waiting():
    return tasks.keep.s(EMAIL).set(countdown=600)


@pytest.fixture(params=["the hook runs afterward", "the hook runs meanwhile"])
def erase(request):
    """Return a function that erases the person, and checks that no table has the text."""

    def erase():
        if request.param == "the hook runs meanwhile":
            operations.cancel([ActiveJob.objects.get().pk], reason=REASON)
            run_jobs()
        operations.erase(operations.Person(text=EMAIL))
        assert tables_with(EMAIL) == []
        run_jobs()
        assert tables_with(EMAIL) == []

    return erase


def tables_with(text):
    found = []
    with connection.cursor() as cursor:
        for table in connection.introspection.table_names(cursor):
            cursor.execute(
                f"SELECT FROM {table} AS row WHERE row::text LIKE ANY (%s)",
                [[f"%{text}%", f"%{text.encode().hex()}%"]],
            )
            found += [table] * cursor.rowcount
    return found


def test_the_hook_is_not_counted():
    waiting().delay()
    person = operations.Person(text=EMAIL)

    assert erasure.count(person) == operations.erase(person).jobs == 1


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
