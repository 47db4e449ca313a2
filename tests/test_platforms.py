"""Windows, imitated by removing the names and modules that Python lacks there."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.fixtures.database import url_of
from tests.fixtures.workers import PATIENCE, ROOT

pytestmark = pytest.mark.slow

PROGRAM = """
# These choose by platform, so they have to see the real one.
import asyncio, concurrent.futures.process, concurrent.futures.thread, multiprocessing.connection
import os, random, signal, socket, subprocess, sys, uuid
import django.core.management, django.test.runner, psutil, psycopg

# Windows has socket pairs too, which event loops need.
socket.socketpair = lambda make=socket.socketpair, family=socket.AF_UNIX: make(family)
for module, names in {
    os: "fork register_at_fork killpg setsid sysconf getuid getpgrp sched_getaffinity",
    signal: "SIGHUP SIGKILL SIGALRM SIGQUIT SIGUSR1 pthread_sigmask setitimer siginterrupt",
    socket: "AF_UNIX",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
sys.modules.update(dict.fromkeys(["fcntl", "grp", "pwd", "resource", "termios"]))
os.environ.update(DJANGO_SETTINGS_MODULE="tests.acceptance.settings", DATABASE_URL=sys.argv[1])
django.setup()

from django.contrib.auth.models import User
from django.core.management import CommandError, call_command, get_commands, load_command_class
from django.db import transaction
from django.test import Client
from django.urls import reverse
import django_pgjobs.embedded
from django_pgjobs import job
from django_pgjobs.testing import run_jobs

call_command("check")
for name, app in get_commands().items():
    if app == "django_pgjobs":
        load_command_class(app, name)

@job(name="plain")
def plain():
    pass

with transaction.atomic():
    plain.enqueue()
    client = Client()
    client.force_login(User.objects.create_superuser("admin"))
    assert client.get(reverse("admin:django_pgjobs_activejob_changelist")).status_code == 200
    assert len(run_jobs()) == 1
    transaction.set_rollback(True)

for command in (["pgjobs_worker"], ["pgjobs_worker", "--processes=2"], ["pgjobs_maintain"]):
    try:
        call_command(*command)
    except CommandError as error:
        assert "POSIX" in str(error)
    else:
        sys.exit(f"{command} ran")
"""


def test_only_the_long_running_commands_need_posix(connection):
    program = subprocess.run(
        [sys.executable, "-c", PROGRAM, url_of(connection)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        check=False,
    )

    assert program.returncode == 0, program.stderr
