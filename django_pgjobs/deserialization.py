"""Signal receivers that leave a working queue behind after ``loaddata``.

Django resets only the sequences of auto fields. Job ids come from a sequence that several tables
share, and fencing tokens and positions in groups have their own.
"""

from __future__ import annotations

from typing import Any

from django.db import connections
from django.db.models.signals import post_save, pre_save
from django.dispatch import receiver

from .models import ActiveJob, CompletedJob, CronSchedule, JobAttempt, JobBatch, JobCursor
from .models.internal import JobPlace
from .store.maintenance.sequences import advance_sequence
from .store.shards.ids import advance_fence


@receiver(post_save, sender=ActiveJob)
@receiver(post_save, sender=CompletedJob)
@receiver(post_save, sender=JobBatch)
def advance_ids(*, instance: Any, raw: bool, using: str, **kwargs: Any) -> None:
    """Keep new jobs from getting the id of a loaded one."""
    if raw:
        advance_sequence(connections[using], "jobs_id", past=instance.id)


@receiver(post_save, sender=ActiveJob)
@receiver(post_save, sender=JobAttempt)
@receiver(post_save, sender=JobCursor)
def advance_fencing_tokens(*, instance: Any, raw: bool, using: str, **kwargs: Any) -> None:
    """Give the next attempt of a loaded job a higher token than its earlier ones."""
    if raw and instance.fence_token:
        advance_fence(connections[using], past_token=instance.fence_token)


@receiver(pre_save, sender=JobPlace)
def make_room_in_group(*, instance: JobPlace, raw: bool, using: str, **kwargs: Any) -> None:
    """Put new jobs of a group behind the loaded ones, and give no job two positions."""
    if raw:
        advance_sequence(connections[using], "jobs_place", past=abs(instance.place))
        # Positions are renumbered at commit, so an earlier load has left another primary key.
        JobPlace.objects.using(using).filter(gate=instance.gate, job_id=instance.job_id).delete()


@receiver(pre_save, sender=CronSchedule)
def replace_declared_schedule(
    *, instance: CronSchedule, raw: bool, using: str, **kwargs: Any
) -> None:
    """Delete the row that ``migrate`` has written for the same schedule under another id."""
    if raw:
        same = CronSchedule.objects.using(using).filter(
            name=instance.name, tenant_id=instance.tenant_id
        )
        same.exclude(pk=instance.pk).exclude(owner="").delete()
