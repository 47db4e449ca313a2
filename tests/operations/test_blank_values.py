"""A blank value beside a real one never makes a destructive call reach other people's jobs."""

from __future__ import annotations

import inspect
import re
from contextlib import suppress
from functools import partial

import pytest
from django.core.management import CommandError, get_commands, load_command_class

from django_pgjobs import operations as ops
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, BulkAct, CompletedJob, CronSchedule
from django_pgjobs.operations import Person, UnfinishedFilter, UnsuccessfulFilter, bulk
from tests import factories
from tests.app.jobs import collect
from tests.management.calls import run

pytestmark = pytest.mark.django_db

BLANKS = (None, "", "  ", "None", "null", "[]", "{}", [], (), {}, set(), [None], [""], {"a": []})
JOB = collect.name
NOBODY = "customer:404"


def filters(operation, kind=UnfinishedFilter):
    return [
        lambda blank: operation(kind(job=JOB, tenant=blank)),
        lambda blank: operation(kind(job=JOB, batch=blank)),
    ]


def command(name, *arguments, **options):
    call = partial(run, name, *arguments, **options)
    return [lambda blank: call(tenant=blank), lambda blank: call(f"--tenant={blank}")]


def job_command(name, **options):
    by_ids = partial(run, name, no_input=True, **options)
    return [*command(name, job=JOB, no_input=True, **options), lambda blank: by_ids(id=blank)]


def erase(**attributes):
    ops.erase(Person(**attributes))


erase_command = partial(run, "pgjobs_erase", "--argument=user_id=404")

#: The calls that pass a blank value to each operation and command. No other value names a job.
CALLS = {
    "cancel": [ops.cancel, partial(ops.cancel, children=True)],
    "force_stop": [ops.force_stop],
    "purge": [ops.purge],
    "cancel_matching": filters(ops.cancel_matching),
    "move_matching": filters(partial(ops.move_matching, queue="other")),
    "redrive_matching": filters(ops.redrive_matching, UnsuccessfulFilter),
    "start_bulk_action": [
        *filters(partial(ops.start_bulk_action, "cancel")),
        *filters(partial(ops.start_bulk_action, "purge")),
        *filters(partial(ops.start_bulk_action, "purge"), UnsuccessfulFilter),
    ],
    "delete_schedule": [
        ops.delete_schedule,
        lambda blank: ops.delete_schedule("digest", tenant=blank),
    ],
    "erase": [
        lambda blank: erase(tag=NOBODY, arguments=dict.fromkeys(("user_id", "ids", "by"), blank)),
        lambda blank: erase(tag=NOBODY, text=blank),
        lambda blank: erase(tag=blank, text=NOBODY),
    ],
    "erase_tenant": [ops.erase_tenant],
    "offboard_tenant": [ops.offboard_tenant],
    "pgjobs_tenant": [lambda blank: run("pgjobs_tenant", str(blank), offboard=True)],
    "pgjobs_cancel": job_command("pgjobs_cancel"),
    "pgjobs_purge": job_command("pgjobs_purge"),
    "pgjobs_move": job_command("pgjobs_move", to_queue="other"),
    "pgjobs_redrive": job_command("pgjobs_redrive"),
    "pgjobs_reschedule": job_command("pgjobs_reschedule"),
    "pgjobs_schedules": command("pgjobs_schedules", "digest", pause=True),
    "pgjobs_erase": [
        lambda blank: erase_command(f"--argument=user_id={blank}"),
        lambda blank: erase_command(argument=dict.fromkeys(("user_id", "ids", "by"), blank)),
        lambda blank: erase_command(text=[blank]),
        lambda blank: erase_command(tag=[blank]),
    ],
}

#: They only read or add jobs, or take no value that selects any.
HARMLESS = {
    "count_matching",
    "preview_bulk_action",
    "pgjobs_adopt_copy",
    "pgjobs_enqueue",
    "pgjobs_breaker",
    "pgjobs_limit",
    "pgjobs_list",
    "pgjobs_pause",
    "pgjobs_resume",
    "pgjobs_sweep",
}


def rows():
    """Return the jobs and schedules, once any bulk action has done its work."""
    for action in BulkAct.objects.all():
        bulk.work_on(action.pk)
        action.delete()
    models = (ActiveJob, CompletedJob, CronSchedule)
    return [list(model.objects.order_by("pk").values()) for model in models]


@pytest.mark.parametrize("name", CALLS)
def test_a_blank_value_selects_nothing(name):
    for value in (None, "", "None"):
        guest = collect.using(tenant=1, delay=3600, tags=["None"])
        guest.enqueue(user_id=value, ids=[3, None, ""], by={"a": [3]}, note="Dear  None")
    factories.running_job(job_name=JOB, tenant_id=1)
    factories.dead_job(job_name=JOB, tenant_id=1)
    for tenant in (0, 1):
        factories.CronScheduleFactory(name="digest", tenant_id=tenant, payload={"user_id": None})
    before = rows()

    for number, call in enumerate(CALLS[name]):
        for blank in BLANKS:
            with suppress(CommandError, OperationError):
                call(blank)
            assert rows() == before, (number, blank)


def test_the_table_has_every_destructive_operation_and_command():
    destroys = re.compile(r"\b(cancel|delete|erase|purge)\b", re.I).search
    found = set()
    for name in ops.__all__:
        if inspect.isfunction(operation := getattr(ops, name)):
            takes_filter = "matching" in inspect.signature(operation).parameters
            if takes_filter or destroys(operation.__doc__.splitlines()[0]):
                found.add(name)
    for name in get_commands():
        if name.startswith("pgjobs_"):
            parser = load_command_class("django_pgjobs", name).create_parser("", name)
            if "--tenant" in parser.format_usage() or destroys(parser.description):
                found.add(name)

    assert found == CALLS.keys() | HARMLESS
