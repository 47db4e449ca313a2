"""Models of what processes report: the list of workers, and the state of the database."""

from __future__ import annotations

from django.db import models
from django.db.models.functions import Now

from ..conf import get_settings
from ..fields import TextListField
from ..utils.translation import gettext_lazy as _
from .manager import JobDatabaseManager


class JobWorker(models.Model):
    """A worker process, as of its last heartbeat."""

    worker_id = models.TextField(_("worker"), primary_key=True)
    hostname = models.TextField(_("host name"))
    pid = models.IntegerField(_("process id"))
    queues = TextListField(_("queues"))
    concurrency = models.IntegerField(_("concurrency"))
    running = models.IntegerField(_("running"), default=0)
    # For example, {"email": {"all": 10, "free": 3}}.
    slots = models.JSONField(_("slots by queue"), default=dict)
    started_at = models.DateTimeField(_("started at"))
    heartbeat_at = models.DateTimeField(_("last seen"))
    # The channel on which the worker listens for NOTIFY, or None if it only polls.
    channel = models.TextField(_("channel"), null=True)
    idle_queues = TextListField(_("idle for queues"), default=list)
    idle_since = models.DateTimeField(_("idle since"), null=True)
    release = models.TextField(_("release"), default="", blank=True)
    memory_bytes = models.BigIntegerField(_("memory"), default=0)
    is_draining = models.BooleanField(_("draining"), default=False)
    # The worker's codebase, the schedules that differ between its code and the database, and since
    # when any have differed. All are None until the worker has compared them.
    schedule_owner = models.TextField(null=True)
    unsynced_schedules = TextListField(null=True)
    unsynced_since = models.DateTimeField(null=True)
    is_stopping = models.BooleanField(default=False)

    objects = JobDatabaseManager()

    class Meta:
        db_table = "job_workers"
        verbose_name = _("worker")
        verbose_name_plural = _("workers")
        permissions = (
            ("manage_worker", _("Can drain workers and requeue jobs of unresponsive workers")),
        )

    def __str__(self) -> str:
        return self.worker_id

    def free_for(self, queue: str) -> int:
        """Return how many more jobs from a queue could start, as of the last heartbeat."""
        in_all_pools = max(0, self.concurrency - self.running)
        return int(self.slots.get(queue, {}).get("free", in_all_pools))


def is_unresponsive() -> models.Q:
    """Return a filter for the workers that have stopped sending heartbeats, by server time."""
    return models.Q(heartbeat_at__lt=Now() - get_settings().unresponsive_after)


class DatabaseState(models.Model):
    """The result of the latest database health check. The table has a single row."""

    id = models.SmallIntegerField(_("id"), primary_key=True, default=1)
    read_at = models.DateTimeField(_("read at"))
    facts = models.JSONField(_("facts"))

    objects = JobDatabaseManager()

    class Meta:
        db_table = "database_state"
        verbose_name = _("database health")
        verbose_name_plural = _("database health")

    def __str__(self) -> str:
        return f"as of {self.read_at}"
