"""Every tool knows a task's arguments by name, however they were passed."""

from __future__ import annotations

from datetime import date

import pytest
from django.core.management.base import CommandError

from django_pgjobs import enqueue, job
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import InvalidPayload, OperationError
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations.actions.erasure import Person, preview
from django_pgjobs.parsing import parse_id
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url
from tests.backend.shop_tasks import audit, export, nudge, ship
from tests.management.calls import run

pytestmark = pytest.mark.django_db

TOKEN = "c9a646d3-9c61-4cb7-bfcd-ee2522c8f633"


@job
def pack(order_id): ...


@job
def relay(args, kwargs): ...


@pytest.fixture
def orders():
    """Enqueue order 42 in each way, and others that have 42 elsewhere. Return the former's ids."""
    wanted = [nudge.enqueue(1, 42), nudge.enqueue(1, order_id=42), audit.enqueue(42, 1)]
    wanted.append(enqueue(nudge.module_path, {"args": (2, 42)}))
    wanted.append(nudge.using(backend="reports").enqueue(3, 42))
    nudge.enqueue(42, 7)
    nudge.enqueue(order_id=7, customer_id=42)
    audit.enqueue(7, 42)
    return {parse_id(one.id) for one in wanted}


@pytest.fixture
def encrypted(settings):
    settings.PGJOBS = {"ENCRYPT": True, "ENCRYPTION_KEYS": [new_key()]}


def ids(jobs):
    return set(jobs.values_list("pk", flat=True))


def search(client, text):
    return {row[0].pk for row in client.get(url("activejob"), {"q": text}).context["rows"]}


def erase(*arguments):
    return run("pgjobs_erase", "--no-input", *arguments)


@pytest.mark.quick
def test_the_search_finds_an_argument_by_position_and_by_keyword(orders, admin_client):
    assert search(admin_client, "order_id=42") == orders


def test_the_search_looks_into_a_positional_dict(admin_client):
    wanted = ship.enqueue({"city": "Bonn"})
    ship.enqueue({"name": "Bonn"})

    assert search(admin_client, "address.city=Bonn") == {parse_id(wanted)}


def test_a_job_with_parameters_called_args_and_kwargs_is_not_taken_for_a_task(admin_client):
    relay.enqueue([42, 42], {"note": "x"})

    assert search(admin_client, "note=x") == set()
    seen = preview(Person(arguments={"order_id": 42}))
    assert (seen.jobs, seen.uncertain) == (0, [])


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_an_erasure_finds_an_argument_by_position_and_spares_other_people(request, is_encrypted):
    if is_encrypted:
        request.getfixturevalue("encrypted")
    orders = request.getfixturevalue("orders")

    erase("--argument", "order_id=42")
    run_jobs()

    assert ids(CompletedJob.objects.filter(status="cancelled")) == orders
    assert CompletedJob.objects.filter(status="completed").count() == 3


def test_an_erasure_reports_a_removed_task_only_if_it_has_the_value():
    doubtful, by_keyword = nudge.enqueue(42, 7), nudge.enqueue(customer_id=42, order_id=7)
    other = nudge.enqueue(1, 7)
    ActiveJob.objects.update(job_name="tests.app.tasks.removed")

    with pytest.raises(CommandError, match=f"1, such as job {parse_id(doubtful)}\\."):
        erase("--argument", "customer_id=42")

    assert ids(ActiveJob.objects) == {parse_id(doubtful), parse_id(other)}
    assert ids(CompletedJob.objects) == {parse_id(by_keyword)}


def test_the_pages_and_the_command_show_names_and_mask_secrets(admin_client):
    result = ship.enqueue("Bonn", "hunter2", password="swordfish")
    ship.enqueue("Rome")

    page = admin_client.get(url("activejob", "change", parse_id(result)))
    listed = admin_client.get(url("activejob")).text
    shown = run("pgjobs_show", result.id)

    assert page.context["arguments"] == [
        ("address", "Bonn"),
        ("token", "[redacted]"),
        ("password", "[redacted]"),
    ]
    assert "address=&#x27;Rome&#x27;" in listed
    assert "address" in shown
    assert not any(
        secret in text
        for secret in ("hunter2", "swordfish")
        for text in (page.text, listed, shown)
    )


def test_a_task_is_cloned_with_one_argument_changed(admin_client):
    result = audit.enqueue(7, 1)
    form = admin_client.get(url("activejob", "change", parse_id(result))).context["clone_form"]
    assert {name: field.initial for name, field in form.fields.items()} == {
        "order_id": "7",
        "customer_id": "1",
    }

    admin_client.post(
        url("activejob", "act-clone", parse_id(result)),
        {"arg-order_id": "7", "arg-customer_id": "2"},
    )
    run_jobs()

    assert [one.result for one in CompletedJob.objects.order_by("pk")] == [[7, 1], [7, 2]]


def test_a_call_that_no_longer_fits_is_edited_as_it_is_stored(admin_client):
    result = audit.enqueue(7, 1, "surplus")

    page = admin_client.get(url("activejob", "change", parse_id(result)))

    assert ("args[2]", "surplus") in page.context["arguments"]
    assert list(page.context["clone_form"].fields) == ["args", "kwargs"]


@pytest.mark.parametrize(
    ("task", "arguments", "returned"),
    [
        (nudge, ["customer_id=1", "order_id=2", "note=007"], [1, 2, "007"]),
        (nudge, ['{"customer_id": "1", "order_id": 2}'], [1, 2, ""]),
        (nudge, ["args=[1]", 'kwargs={"order_id": 2}'], [1, 2, ""]),
        (audit, ["customer_id=1", "order_id=2"], [2, 1]),
        (ship, ["address=Bonn", f"token={TOKEN}"], ["Bonn", TOKEN]),
    ],
)
def test_the_command_enqueues_a_task_by_name_or_as_stored(task, arguments, returned):
    task.get_backend().validate_task(task)

    run("pgjobs_enqueue", task.module_path, *arguments)
    run_jobs()

    assert CompletedJob.objects.get().result == returned


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        ({"user": 1}, "Did you mean 'user_id'"),
        ({"kind": "pdf"}, "'user_id'"),
        ({"user_id": date(2027, 1, 1)}, "'user_id' must be JSON"),
    ],
)
def test_arguments_that_the_task_cannot_take_are_refused(arguments, named):
    export.get_backend().validate_task(export)

    with pytest.raises(InvalidPayload, match=named):
        enqueue(export.module_path, arguments)

    assert not ActiveJob.objects.exists()


@pytest.mark.parametrize(
    "condition",
    [
        {"payload__order_id": 42},
        {"payload__order_id__in": [41, 42]},
        {"payload__order_id__gt": 41},
        {"payload__order_id__range": (41, 43)},
        {"payload__order_id__startswith": "4"},
        {"payload__contains": {"order_id": 42}},
    ],
)
def test_a_filter_that_names_tasks_reads_their_arguments(orders, condition):
    orders.add(pack.enqueue(42).id)
    pack.enqueue(7)
    jobs = ActiveJob.objects.filter(
        job_name__in=set(ActiveJob.objects.values_list("job_name", flat=True))
    )

    assert ids(jobs.filter(**condition)) == orders
    assert ids(jobs.exclude(**condition)) == ids(jobs) - orders


def test_a_filter_can_still_spell_out_the_stored_form():
    first, second = nudge.enqueue(1, 42), nudge.enqueue(1, order_id=42)
    jobs = ActiveJob.objects.of_job(nudge.module_path)

    assert ids(jobs.filter(payload__args__1=42)) == {parse_id(first)}
    assert ids(jobs.filter(payload__kwargs__order_id=42)) == {parse_id(second)}
    assert ids(jobs.filter(payload={"args": [1, 42], "kwargs": {}})) == {parse_id(first)}
    assert ids(jobs.filter(payload={"customer_id": 1, "order_id": 42})) == ids(jobs)


def test_a_filter_on_an_encrypted_task_is_refused_also_for_a_backlog(encrypted, settings):
    nudge.enqueue(1, 42)
    jobs = ActiveJob.objects.of_job(nudge.module_path)

    with pytest.raises(OperationError, match="ENCRYPT covers"):
        ids(jobs.filter(payload__order_id=42))
    settings.PGJOBS = {**settings.PGJOBS, "ENCRYPT": False}
    with pytest.raises(OperationError, match="was stored encrypted"):
        ids(jobs.filter(payload__order_id=42))


def test_excluding_by_an_encrypted_argument_is_refused_too(encrypted):
    nudge.enqueue(1, 42)
    jobs = ActiveJob.objects.of_job(nudge.module_path)

    with pytest.raises(OperationError, match="ENCRYPT covers"):
        ids(jobs.exclude(payload__contains={"order_id": 42}))
