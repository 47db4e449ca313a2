"""Every way to enqueue warns of a secret, and no summary shows it."""

from __future__ import annotations

import pytest

from django_pgjobs import enqueue_batch, enqueue_many, operations
from django_pgjobs.admin.jobs.clone_form import CloneForm
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.operations.schedules.schedule_columns import encrypted_columns
from django_pgjobs.outbox import publish
from tests.admin.conftest import url
from tests.app.jobs import echo
from tests.app.tasks import task
from tests.management.calls import run
from tests.security.secret_links import LINK, first_warning, summaries

__all__ = ["first_warning"]


@task(takes_context=True)
def log_in(context, user, password):
    pass


WAYS = {
    "enqueue": lambda _: echo.enqueue(value=LINK),
    "Django's link": lambda _: echo.enqueue(value=f"Open /reset/MQ/canary-{'0a' * 16}/ now"),
    "bulk": lambda _: enqueue_many([echo.prepare(value=LINK)]),
    "batch": lambda _: enqueue_batch([echo.prepare(value=LINK)]),
    "meta": lambda _: echo.using(meta={"link": LINK}).enqueue(),
    "clone": lambda _: operations.clone(echo.enqueue(), arguments={"value": LINK}),
    "schedule": lambda _: operations.put_schedule(
        echo, name="daily", cron="0 0 * * *", arguments={"value": LINK}
    ),
    "unknown job": lambda _: encrypted_columns({"job_name": "x", "payload": {"token": "y"}}, 0),
    "admin": lambda client: client.post(
        url("activejob", "act-clone", echo.enqueue().id), {"arg-value": LINK}
    ),
    "command": lambda _: run("pgjobs_enqueue", echo.name, f"value={LINK}"),
    "task": lambda _: log_in.enqueue("jane", "canary"),
    "outbox": lambda _: publish("reset", {"link": LINK}, to="shelf"),
}


@pytest.mark.parametrize("way", WAYS)
def test_a_suspect_value_is_encrypted_or_causes_a_warning(way, admin_client, settings, caplog):
    outbox = {"shelf": {"BACKEND": "tests.outbox.targets.Shelf"}}
    settings.PGJOBS = {"SECRETS": "refuse", "OUTBOX": outbox}

    WAYS[way](admin_client)

    assert caplog.text.count("SECRETS") == (way in {"meta", "unknown job"})
    payloads = [row.payload for model in (ActiveJob, CronSchedule) for row in model.objects.all()]
    assert "canary" not in f"{caplog.text} {payloads}"


@pytest.mark.parametrize("way", ["enqueue", "meta", "task"])
def test_only_json_output_has_the_secret(way, admin_client):
    job = WAYS[way](admin_client)

    assert summaries(admin_client).count("canary") == 0
    assert "canary" in run("pgjobs_show", job.id, json=True)


def test_a_clone_gets_the_secret_and_never_its_mask():
    value = {"user": "jane", "password": "canary"}
    echo.enqueue(value=value)
    job = ActiveJob.objects.get()
    shown = CloneForm(job).fields["value"].initial

    unchanged = CloneForm(job, {"arg-value": shown})

    assert unchanged.is_valid()
    assert unchanged.cleaned_data["arguments"] == {"value": value}
    assert not CloneForm(job, {"arg-value": shown.replace("jane", "joe")}).is_valid()


def test_allowed_secrets_cause_no_warning(settings, caplog):
    settings.PGJOBS = {"SECRETS": "allow"}

    echo.using(meta={"link": LINK}).enqueue(LINK)

    assert "SECRETS" not in caplog.text
