"""The list of the places that hold a job's data is complete, and the statements follow it."""

from __future__ import annotations

import re

from django_pgjobs.models.steps import JobCursor
from django_pgjobs.operations.actions import purge
from django_pgjobs.schema.job_columns import COLUMNS
from django_pgjobs.schema.job_data import (
    DATA_LOCATIONS,
    GATE,
    TRACE,
    location_for_table,
    locations_by_kind,
)
from django_pgjobs.store.sql import sources
from tests import factories
from tools.grants import our_relations

#: Columns that hold only names of code, processes and operators, or our own text and times.
#: The result of a form post is encrypted with a key that only a repeat of that post has.
NAMES = re.findall(
    r"\S+",
    """
    actor asked_by catch_up changed_by cron_expression group_id hook_name hostname idle_queues
    job_names keyed_by kind leader_id muted_by overlap paused_by queues release routing_key
    schedule_owner task_id timezone unsynced_schedules watcher_id worker_id act
    admin_audit_log.origin breakers.state bulk_acts.options bulk_acts.stopped bulk_acts.wanted
    cron_schedules.owner cron_schedules.problem job_attempts.outcome job_batches.outsiders
    job_dependencies.wants job_hooks.arguments job_workers.channel job_workers.slots limits.name
    maintenance_leader.name pgjobs_celery_bus.exchange pgjobs_celery_bus.sender
    pgjobs_celery_results.key pgjobs_celery_revocations.key pgjobs_declarations.group_by
    pgjobs_declarations.key_defaults pgjobs_declarations.unique_by pgjobs_environment.name
    django_migrations.app django_migrations.name job_dependencies.parent_name
    pgjobs_steps.replayed_as pgjobs_steps.unsuccessful cron_schedules.missed_slots
    pgjobs_origin.clients pgjobs_origin.cluster_id
    pgjobs_origin.database_name pgjobs_origin.storage_id
    pgjobs_form_posts.digest pgjobs_form_posts.result pgjobs_form_posts.redirect_path
    pgjobs_declarations.tenant_by key_order
    """,
) + [column.name for column in COLUMNS if column.is_name]

#: No field of its model. An erasure clears it through ``TenantKeys``.
TENANT_KEY = "cron_schedules.tenant_key"


def statement(name):
    return sources()[f"administer/{name}"].text


def test_every_column_is_listed_or_has_no_personal_data(connection):
    rows = connection.execute(
        "SELECT table_name::text, column_name::text FROM information_schema.columns "
        "WHERE table_name = ANY (%s) AND udt_name ~ 'text|char|json|bytea|xml|uuid|inet'",
        [our_relations()],
    ).fetchall()

    assert {".".join(row) for row in rows if row[1] not in NAMES} - {*NAMES, TENANT_KEY} == {
        f"{place.table}.{column}" for place in DATA_LOCATIONS for column in place.columns
    }


def test_the_statements_of_an_erasure_name_every_place():
    for table, name in [("jobs_completed", "erase_jobs"), ("job_attempts", "erase_attempts")]:
        assert {
            *re.findall(
                r"(\w+) = (?:NULL|'|nullif|CASE WHEN .* @ERASED_RESULT END)", statement(name)
            )
        } == {*location_for_table(table).columns}
    for place in locations_by_kind(GATE):
        assert f"@delete_for_jobs({place.table}," in statement("erase_jobs")
    for place in locations_by_kind(TRACE):
        parts = [one for one in statement("erase_text").split("\n)") if place.table in one]
        for column in place.columns:
            assert re.search(rf"@(json_)?mentions\(.*\.{column}\b", "".join(parts)), place


def test_a_purge_deletes_the_cursor(tables):
    job = factories.dead_job()
    JobCursor.objects.create(pk=job.pk, fence_token=1, cursor="jane@example.com")

    purge(None, [job.pk])

    assert not JobCursor.objects.exists()
