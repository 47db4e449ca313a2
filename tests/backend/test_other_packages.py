"""A site can run and configure a task whose code it can't change."""

from __future__ import annotations

import pytest

from django_pgjobs import Breaker, operations
from django_pgjobs.adapters.compat import InvalidTask
from django_pgjobs.exceptions import InvalidPayload, PayloadTooLarge
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.parsing import parse_id
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url
from tests.backend.shop_tasks import export, nudge
from tests.management.calls import run

pytestmark = pytest.mark.django_db

LARGE = "x" * 75_000


@pytest.fixture
def configure(settings):
    def configure(task=export, backend=None, **options):
        entry = {"BACKEND": "django_pgjobs.backend.PgJobsBackend", **(backend or {})}
        settings.TASKS = {"default": entry | {"OPTIONS": {"tasks": {task.module_path: options}}}}

    return configure


@pytest.mark.quick
def test_large_arguments_and_any_queue_need_no_option(configure):
    configure()
    result = export.using(queue_name="pictures").enqueue(7, rows=[LARGE])

    run_jobs()

    assert export.get_result(result.id).status == "SUCCESSFUL"


def test_listed_queues_still_refuse_the_others(configure):
    configure(backend={"QUEUES": ["default"]})

    with pytest.raises(InvalidTask, match="pictures"):
        export.using(queue_name="pictures")


def test_with_a_storage_large_arguments_go_to_a_file(settings):
    memory = {"BACKEND": "django.core.files.storage.InMemoryStorage"}
    settings.STORAGES = settings.STORAGES | {"jobs": memory}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs"}

    result = export.enqueue(7, rows=[LARGE])

    assert LARGE not in str(ActiveJob.objects.get().payload)
    assert export.get_result(result.id).kwargs == {"rows": [LARGE]}


def test_the_advice_suits_a_task(settings):
    settings.PGJOBS = {"MAX_STORED_PAYLOAD_BYTES": 70_000, "SECRETS": "refuse"}

    with pytest.raises(PayloadTooLarge, match=r"MAX_STORED_PAYLOAD_BYTES.*raise that setting"):
        export.enqueue(7, rows=[LARGE])
    with pytest.raises(InvalidPayload, match=r"OPTIONS\['tasks'\]"):
        export.enqueue(7, rows={"password": "canary"})


@pytest.mark.parametrize(
    ("chosen", "stored"),
    [({}, ("bulk", -5)), ({"queue_name": "default", "priority": 0}, ("default", 0))],
)
def test_a_configured_queue_outranks_the_decorator_but_not_the_caller(configure, chosen, stored):
    configure(queue="bulk", priority=-5)
    task = export.using(**chosen).using(run_after=None)

    result = task.enqueue(7)
    schedule = operations.put_schedule(task, name="a", cron="@daily", arguments={"user_id": 8})
    operations.run_schedule(schedule.pk)

    assert list(ActiveJob.objects.values_list("queue_name", "priority")) == [stored] * 2
    assert (result.task.queue_name, result.task.priority) == stored


@pytest.mark.parametrize("encrypt", [True, ["kind"]])
def test_an_argument_is_encrypted_although_it_is_passed_by_position(configure, encrypt):
    configure(encrypt=encrypt)
    result = export.enqueue(7, "canary")

    run_jobs()

    assert "canary" not in str(list(CompletedJob.objects.values()))
    assert export.get_result(result.id).return_value == [7, "canary"]


@pytest.mark.parametrize("call", [((7, "canary"), {}), ((7,), {"kind": "canary"})])
def test_a_redacted_argument_is_never_shown(configure, admin_client, call):
    configure(redact=["kind"])
    job_id = parse_id(export.enqueue(*call[0], **call[1]))

    shown = [
        admin_client.get(url("activejob")).text,
        admin_client.get(url("activejob", "change", job_id)).text,
        run("pgjobs_show", job_id),
        run("pgjobs_show", job_id, json=True),
    ]

    assert [text.count("canary") for text in shown] == [0] * 4
    assert run_jobs()[0].result == [7, "canary"]


def test_keys_and_the_tenant_come_from_arguments_by_position(configure):
    configure(
        nudge,
        tenant_by="customer_id",
        group_by="order_id",
        unique_by=["order_id", "note"],
        unique_for="1 day",
        breaker=Breaker("crm", by="customer_id"),
        keep_logs="all",
        progress_timeout=60,
    )
    first = nudge.enqueue(42, 7)
    nudge.enqueue(order_id=7, customer_id=42, note="later")

    ((tenant, group),) = set(ActiveJob.objects.values_list("tenant_id", "group_key"))
    assert (tenant, "7" in group) == (42, True)
    assert len(run_jobs()) == 2
    again = nudge.enqueue(42, 7)
    assert (again.id, again.return_value) == (first.id, [42, 7, ""])


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"encrypt": ["knid"]}, "knid"),
        ({"redact": ["knid"]}, "knid"),
        ({"tenant_by": "user"}, "user_id"),
        ({"unique_for": "1 day"}, "unique_by"),
        ({"queue": ""}, "queue"),
        ({"priority": 1_000}, "priority"),
    ],
)
def test_a_mistake_in_the_options_is_named(configure, options, named):
    configure(**options)

    with pytest.raises(InvalidTask, match=named):
        export.enqueue(7)
