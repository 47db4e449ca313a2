"""Signal receivers that keep the queue working after ``loaddata``, and ``flush`` fast in tests.

Django resets only the sequences of auto fields. Job ids come from a sequence that several tables
share, and fencing tokens and group positions have sequences of their own.
"""

from __future__ import annotations

import warnings
from typing import Any

from django.apps import AppConfig
from django.core.management.color import Style
from django.db import DatabaseError, connections
from django.db.models.signals import post_migrate, post_save, pre_save
from django.dispatch import receiver

from .adapters.django_tests import is_test_run
from .conf import MAX_SHARDS, get_shards
from .definitions.registry import registry
from .definitions.tenancy.schedule_keys import keep_schedule_key
from .models import ActiveJob, CompletedJob, CronSchedule, JobAttempt, JobBatch, JobCursor
from .models.internal import JobDeclaration, JobPlace
from .parsing.tenants import may_be_hash
from .store.maintenance import restores
from .store.shards import ids


@receiver(post_save, sender=ActiveJob)
@receiver(post_save, sender=CompletedJob)
@receiver(post_save, sender=JobBatch)
def advance_ids(*, instance: Any, raw: bool, using: str, **kwargs: Any) -> None:
    """Prevent new jobs from reusing a loaded id."""
    if raw:
        for alias, shard in get_shards().items():
            # A shard issues ids from FIRST_ID up, whose remainder is its number. A job that has
            # moved with its tenant keeps the id that another shard gave it.
            is_issuer = instance.id >= ids.FIRST_ID and instance.id % MAX_SHARDS == shard.number
            if is_issuer and alias != using:
                _advance_issuer(alias, instance.id)
        restores.advance_sequence(connections[using], "jobs_id", past=instance.id)


def _advance_issuer(alias: str, job_id: int) -> None:
    """Advance the id sequence of the shard that generated a loaded job's id, or warn."""
    try:
        restores.advance_sequence(connections[alias], "jobs_id", past=job_id)
    except DatabaseError:
        # The dump must load anyway. Python shows this once, not for each job.
        warnings.warn(
            f"The shard {alias!r} is down or not migrated, and may reuse the ids of jobs that "
            "were moved from it. Load this data again before anything enqueues there.",
            RuntimeWarning,
            stacklevel=1,
        )


@receiver(post_save, sender=ActiveJob)
@receiver(post_save, sender=JobAttempt)
@receiver(post_save, sender=JobCursor)
def advance_fencing_tokens(*, instance: Any, raw: bool, using: str, **kwargs: Any) -> None:
    """Give the next attempt of a loaded job a higher token than its earlier ones."""
    if raw and instance.fence_token:
        ids.advance_fence(connections[using], past_token=instance.fence_token)


@receiver(pre_save, sender=JobPlace)
def make_room_in_group(*, instance: JobPlace, raw: bool, using: str, **kwargs: Any) -> None:
    """Order a group's new jobs after the loaded ones, and keep one position per job."""
    if raw:
        # A job's position is negated when it starts, so that it stays first in its group.
        restores.advance_sequence(connections[using], "jobs_place", past=abs(instance.place))
        # Positions are renumbered on commit, so an earlier load used a different primary key.
        JobPlace.objects.using(using).filter(gate=instance.gate, job_id=instance.job_id).delete()


@receiver(post_save, sender=JobDeclaration)
def restore_tenant_argument(
    *, instance: JobDeclaration, raw: bool, using: str, **kwargs: Any
) -> None:
    """Store ``tenant_by`` again, which a trigger clears when a declaration replaces another."""
    if raw and instance.tenant_by:
        rows = JobDeclaration.objects.using(using).filter(pk=instance.pk)
        rows.update(tenant_by=instance.tenant_by)


@receiver(pre_save, sender=CronSchedule)
def replace_declared_schedule(
    *, instance: CronSchedule, raw: bool, using: str, **kwargs: Any
) -> None:
    """Delete the row that ``migrate`` created for the same schedule with a different id."""
    if raw:
        same_name = CronSchedule.objects.using(using).filter(
            name=instance.name, tenant_id=instance.tenant_id
        )
        # Only schedules that are declared in code have an owner.
        same_name.exclude(pk=instance.pk).exclude(owner="").delete()


@receiver(post_save, sender=CronSchedule)
def restore_declared_tenant_key(
    *, instance: CronSchedule, raw: bool, using: str, **kwargs: Any
) -> None:
    """Give a loaded schedule the tenant key that the code declares. A dump has only the id."""
    # Only a declared schedule has an owner, and only a large tenant id can be the hash of a key.
    if raw and instance.owner and may_be_hash(instance.tenant_id):
        for schedule in registry.schedules:
            if schedule.key == (instance.name, instance.tenant_id):
                keep_schedule_key(using, *schedule.key, instance.job_name)


@receiver(post_migrate)
def speed_up_test_flushes(*, sender: AppConfig, using: str, **kwargs: Any) -> None:
    """In a test run, leave our unused tables out of the flush after each ``TransactionTestCase``.

    TRUNCATE creates new files for a table and its indexes even if it is empty. Overriding the
    command instead would replace another app's ``flush`` command.
    """
    if sender.label != "django_pgjobs" or not is_test_run() or using not in get_shards():
        return
    ops = connections[using].ops
    our_tables = {model._meta.db_table for model in sender.get_models()}

    def sql_flush(style: Style, tables: list[str], **options: Any) -> list[str]:
        if is_test_run() and not options.get("reset_sequences"):
            unwritten = restores.list_unwritten_tables(
                ops.connection, list(our_tables.intersection(tables))
            )
            tables = [table for table in tables if table not in unwritten]
        return type(ops).sql_flush(ops, style, tables, **options)

    vars(ops).setdefault("sql_flush", sql_flush)
