"""An erasure removes the names of the person's schedules from Django's admin log."""

from __future__ import annotations

import pytest
from django.contrib.admin.models import CHANGE, LogEntry
from django.contrib.auth.models import Group
from django.contrib.contenttypes.models import ContentType
from django.db import connection

from django_pgjobs.operations import Person, erase, erase_tenant
from tests.factories import CronScheduleFactory
from tests.security.roles import create_role

pytestmark = pytest.mark.django_db


@pytest.fixture
def log(admin_user):
    def log(row, name=None):
        return LogEntry.objects.create(
            user=admin_user,
            content_type=ContentType.objects.get_for_model(row),
            object_id=row.pk,
            object_repr=name or str(row),
            action_flag=CHANGE,
        )

    return log


def names():
    return list(LogEntry.objects.order_by("pk").values_list("object_repr", flat=True))


def test_a_text_is_erased_from_our_entries_only(log):
    renamed = CronScheduleFactory(name="Digest")
    log(renamed, "Digest for Ann Lee")
    doubtful = log(renamed, "Digest for Joann Lee")
    log(Group.objects.create(name="Ann Lee"))

    done = erase(Person(text="Ann Lee"))

    assert names() == ["[erased]", "Digest for Joann Lee", "Ann Lee"]
    assert (done.entries, done.uncertain_records) == (1, [f"django_admin_log {doubtful.pk}"])


def test_a_deleted_schedule_loses_its_name(log):
    schedule = CronScheduleFactory(name="Ann's digest", tenant_id=7)
    log(schedule)
    log(CronScheduleFactory(name="Bob's digest", tenant_id=8))
    log(Group.objects.create(pk=schedule.pk, name="Staff"))

    erase_tenant(7)

    assert names() == ["[erased]", "Bob's digest", "Staff"]


@pytest.mark.slow
def test_a_role_without_access_reports_the_table():
    CronScheduleFactory(name="Digest for Ann Lee")
    with connection.cursor() as cursor:
        cursor.execute(f"SET LOCAL ROLE {create_role(cursor, 'admin')}")

    done = erase(Person(text="Ann Lee"))

    assert (done.schedules, done.unreached) == (1, ["table django_admin_log"])
