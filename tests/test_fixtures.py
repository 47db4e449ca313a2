"""The queue keeps working after ``loaddata``."""

from __future__ import annotations

import pytest
from django.core.serializers.base import DeserializedObject
from django.db import IntegrityError

from django_pgjobs.models import JobCursor
from django_pgjobs.models.internal import JobPlace
from tests import factories
from tests.store.rows import add_position, select

pytestmark = pytest.mark.django_db


def load(instance):
    DeserializedObject(instance).save()


def next_value(sequence):
    return factories.query_value(f"SELECT nextval('{sequence}')")


def test_no_loaded_id_is_issued_again():
    for kind in (
        factories.ActiveJobFactory,
        factories.CompletedJobFactory,
        factories.JobBatchFactory,
    ):
        row = kind.build(id=next_value("jobs_id") + 5)

        load(row)

        assert next_value("jobs_id") > row.id


def test_the_next_fencing_token_is_above_all_loaded_ones():
    for row in (
        factories.running_job(),
        factories.JobAttemptFactory.build(job_id=1),
        JobCursor(job_id=1),
    ):
        row.fence_token = factories.next_token() + (5 << 16)

        load(row)

        assert factories.next_token() > row.fence_token


def test_a_loaded_position_replaces_the_jobs_own_and_precedes_new_ones():
    position = next_value("jobs_place") + 5
    add_position("group a", 1, 1)
    add_position("group a", 2, 2)

    load(JobPlace(gate="group a", job_id=1, place=-position))

    assert select("job_id, place", "job_places") == [(1, -position), (2, 2)]
    assert next_value("jobs_place") > position


def test_a_loaded_schedule_replaces_only_the_declared_one_with_its_name_and_tenant():
    for name, tenant in [("a", 0), ("a", 7), ("b", 0)]:
        factories.CronScheduleFactory(name=name, tenant_id=tenant, owner="project")

    load(factories.CronScheduleFactory.build(name="a"))

    found = select("name, tenant_id, owner", "cron_schedules")
    assert found == [("a", 0, ""), ("a", 7, "project"), ("b", 0, "project")]
    with pytest.raises(IntegrityError):
        load(factories.CronScheduleFactory.build(name="a"))
