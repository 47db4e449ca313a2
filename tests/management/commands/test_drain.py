"""``pgjobs_drain``: which workers it selects, and how long it waits."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from django_pgjobs.management.interaction import shell_user
from django_pgjobs.models import AuditEntry, JobWorker
from tests import factories

pytestmark = pytest.mark.usefixtures("tables")


def draining():
    return list(
        JobWorker.objects.filter(is_draining=True).order_by("pk").values_list("pk", flat=True)
    )


def test_a_host_a_process_or_a_worker_is_drained_and_resumed(capsys):
    for name in ("media-1:7:a", "media-1:8:b", "media-11:7:c"):
        factories.JobWorkerFactory(worker_id=name, hostname=name.split(":")[0])

    call_command("pgjobs_drain", "media-1")
    assert draining() == ["media-1:7:a", "media-1:8:b"]
    call_command("pgjobs_drain", "media-1:7", "media-1:8:b", "--undo")
    assert draining() == []
    assert "media-1:8:b is claiming jobs again" in capsys.readouterr().out
    with pytest.raises(CommandError, match=r"'media'.*'media-1'"):
        call_command("pgjobs_drain", "media")


def test_json_lists_the_drained_workers(capsys):
    factories.JobWorkerFactory(worker_id="media-1:7:a", hostname="media-1")

    call_command("pgjobs_drain", "media-1", "--json")
    assert json.loads(capsys.readouterr().out) == {"draining": ["media-1:7:a"], "ended": []}
    call_command("pgjobs_drain", "media-1", "--undo", "--json")
    assert json.loads(capsys.readouterr().out) == {"claiming": ["media-1:7:a"], "ended": []}


@pytest.mark.slow
def test_wait_returns_when_the_worker_has_noticed_and_is_idle(capsys):
    worker = factories.JobWorkerFactory(worker_id="media-1:7:a", hostname="media-1")

    done = Event()

    def beat():
        while not done.wait(0.05):
            JobWorker.objects.filter(pk=worker.pk).update(heartbeat_at=factories.server_now())
        connections.close_all()

    with ThreadPoolExecutor() as pool:
        beats = pool.submit(beat)
        call_command("pgjobs_drain", "media-1", "--wait")
        done.set()
        beats.result()

    assert capsys.readouterr().out.endswith("drained: no jobs are in flight\n")


def test_the_audit_log_names_the_shell_user():
    factories.JobWorkerFactory(worker_id="media-1:7:a", hostname="media-1")

    call_command("pgjobs_drain", "media-1")
    call_command("pgjobs_drain", "media-1", "--undo")

    assert [entry.actor for entry in AuditEntry.objects.all()] == [shell_user().name] * 2
