"""Adapter of every queue in ``memory``. ``load COUNT`` enqueues thumbnails, and then a mail."""

from __future__ import annotations

import os
import signal
import sys

import django
from django.core.management import call_command
from django.core.signals import request_started
from django.core.wsgi import get_wsgi_application

from .django_settings import peer

_WORKERS = {
    "django-pgjobs": ("pgjobs_worker",),
    "procrastinate": ("procrastinate", "worker"),
    "django-tasks-db": ("db_worker",),
}


def _work() -> None:
    if "BENCHMARK_EMBEDDED" not in os.environ:
        options = os.environ.get("BENCHMARK_OPTIONS", "").split()
        command = [sys.executable, "-m", "django", *_WORKERS[peer], *options]
        os.execv(sys.executable, command)  # noqa: S606
    from django_pgjobs.embedded import run_worker_here  # noqa: PLC0415

    get_wsgi_application()
    run_worker_here()
    request_started.send(None)
    signal.pause()


if __name__ == "__main__":
    os.environ["DJANGO_SETTINGS_MODULE"] = f"{__package__}.photo_settings"
    django.setup()
    from .photo_jobs import mail, take_photo, thumbnail

    match sys.argv[1:]:
        case ["setup"]:
            call_command("migrate", verbosity=0)
            take_photo()
        case ["load", count]:
            for task in [*[thumbnail] * int(count), mail]:
                enqueue = task.defer if peer == "procrastinate" else task.enqueue
                enqueue()
        case ["work"]:
            _work()
