"""Empty fields in the forms that take a job's arguments, and the wording of their errors."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from tests import factories
from tests.admin.conftest import url
from tests.admin.forms import SCHEDULE, errors_of
from tests.admin.walking import open_form

ENQUEUE = f"{url('activejob', 'enqueue')}?job=tests.greet"


def greet(*, name: str, title: str | None, note: str | None = None) -> None:
    """Do nothing."""


@pytest.fixture(autouse=True)
def job(definitions):
    registry.add(JobDefinition(name="tests.greet", function=greet))


def clone(client, payload, **changes):
    original = factories.dead_job(job_name="tests.greet", payload=payload)
    form = open_form(client, url("completedjob", "act-clone", original.pk))
    form.post(client, **{f"arg-{name}": text for name, text in changes.items()})
    return ActiveJob.objects.get().payload


def test_an_emptied_argument_is_none_if_its_type_allows_that(operator):
    payload = {"name": "a", "title": "b", "note": "c"}

    assert clone(operator, payload, name="", title="", note="") == {"name": "", "title": None}


def test_an_untouched_empty_string_stays(operator):
    payload = {"name": "a", "title": "", "note": ""}

    assert clone(operator, payload) == payload


def test_a_missing_argument_is_named_without_the_signature(admin_client):
    enqueue = admin_client.post(ENQUEUE).context["arguments"].errors
    data = SCHEDULE | {"job_name": "tests.greet", "payload": "{}"}
    schedule = errors_of(admin_client.post(url("cronschedule", "add"), data))

    for errors in (enqueue, schedule):
        (text,) = errors["__all__"]
        assert "'name'" in text
        assert "None" not in text


def test_a_start_that_is_too_late_is_shown_as_a_date(admin_client):
    page = admin_client.post(ENQUEUE, {"arg-name": "a", "at": "9999-01-01"})

    assert "not 9999-01-01" in page.context["form"].errors["__all__"][0]
