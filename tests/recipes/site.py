"""The site that a recipe runs on: a model with a form, its requests, an operator and a worker."""

from __future__ import annotations

from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from uuid import UUID

from django.core import mail
from django.db import connections, models, transaction
from django.forms import modelform_factory
from django.utils import timezone

from django_pgjobs import tenant_number
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.shards import ask_each, shard_for
from django_pgjobs.testing import advance, run_jobs

#: Tenants. On shards, each has its own.
TEA, VINYL = UUID(int=1), UUID(int=2)

#: The database returns the time and the price in another spelling.
ENTERED = {
    "title": "Tasting",
    "starts_at": "2020-06-01 14:00",
    "price": "19.9",
    "seats": "60",
    "extras": '{"snacks": [1.0, 2.5], "bar": true}',
}

_tenant = ContextVar("tenant", default=None)


class Meeting(models.Model):
    merchant = models.UUIDField()
    title = models.CharField(max_length=50)
    starts_at = models.DateTimeField()
    reminded_for = models.DateTimeField(null=True)
    price = models.DecimalField(max_digits=6, decimal_places=2)
    seats = models.IntegerField()
    extras = models.JSONField()

    class Meta:
        # Not an installed app, so that no other test looks for its table.
        app_label = "recipes"

    def __str__(self):
        return self.title


MeetingForm = modelform_factory(Meeting, fields=["merchant", *ENTERED])


def current_tenant():
    return _tenant.get()


def failing_first(get_result):
    """Job middleware: fail each job's first attempt, before its handler is called."""

    def middleware(context):
        if context.attempt == 1:
            raise ConnectionError
        return get_result(context)

    return middleware


class Site:
    """Handlers append what they do to ``effects``. ``as_role`` switches the database role."""

    def __init__(self, job):
        self.job = job
        self.as_role = nullcontext
        self.effects = []
        self.receivers = []

    def on_save(self, receiver):
        """Connect a receiver of ``post_save``, for as long as the site exists."""
        self.receivers.append(receiver)
        models.signals.post_save.connect(receiver, Meeting)

    @contextmanager
    def request(self, tenant=TEA):
        """Run a block as a view: in Berlin's time zone, and in its tenant's transaction."""
        alias = shard_for(tenant=tenant)
        token = _tenant.set(tenant)
        try:
            with (
                self.as_role("producer"),
                timezone.override("Europe/Berlin"),
                transaction.atomic(alias),
                connections[alias].cursor() as cursor,
            ):
                number = str(tenant_number(tenant))
                cursor.execute("SELECT set_config('app.tenant_id', %s, true)", [number])
                yield
        finally:
            _tenant.reset(token)

    def submit(self, meeting=None, tenant=TEA, **entered):
        """Submit the form in a request, and return the meeting that it has saved."""
        with self.request(tenant):
            form = MeetingForm(ENTERED | {"merchant": str(tenant)} | entered, instance=meeting)
            meeting = form.save(commit=False)
            meeting.save(using=shard_for(tenant=tenant))
        return meeting

    def work(self):
        """Run jobs once an hour. Return the effects of each hour that had any, with its mail."""
        hours = []
        for _ in range(8):
            with self.as_role("worker"):
                run_jobs(raise_errors=False)
            hours.append(sorted(self.effects + [message.subject for message in mail.outbox]))
            self.effects.clear()
            mail.outbox.clear()
            if not any(ask_each(ActiveJob.objects.exists).values()):
                break
            advance("1h")
        dead = CompletedJob.objects.filter(status="dead").values_list("error_message")
        errors = ask_each(lambda: list(dead.all()))
        assert not any(errors.values()), errors
        return [effects for effects in hours if effects]
