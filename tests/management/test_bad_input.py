"""Commands with untrusted text in rows, invalid options and broken databases."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import closing

import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from django_pgjobs.testing import run_jobs
from tests.app.jobs import fail

pytestmark = pytest.mark.usefixtures("tables")


@pytest.mark.parametrize("command", ["pgjobs_show", "pgjobs_why"])
def test_an_error_cannot_control_the_terminal(command, capsys):
    job = fail.using(max_attempts=1).enqueue("\x1b[2J")
    run_jobs(raise_errors=False)

    call_command(command, job.id)

    shown = capsys.readouterr().out
    assert "\x1b" not in shown
    assert r"\x1b[2J" in shown


def test_a_number_that_is_too_large_is_rejected():
    with pytest.raises(CommandError, match="too large"):
        call_command("pgjobs_list", f"--limit={10**30}")


def test_invalid_utf8_is_rejected():
    with pytest.raises(CommandError, match="not valid utf-8"):
        call_command("pgjobs_list", "--queue=\udcff")


@pytest.mark.parametrize(
    ("setting", "command", "advice", "status"),
    [
        ("default_transaction_read_only=on", ["pgjobs_pause", "email"], "the primary", 1),
        ("role=pg_signal_backend", ["pgjobs_list"], "pgjobs_roles", 1),
        ("role=pg_signal_backend", ["pgjobs_doctor"], "pgjobs_roles", 2),
    ],
)
def test_a_database_error_has_no_traceback(monkeypatch, setting, command, advice, status):
    with closing(connections["default"]) as connection, monkeypatch.context() as patch:
        connection.close()
        patch.setitem(connection.settings_dict, "OPTIONS", {"options": f"-c {setting}"})
        with pytest.raises(CommandError, match=advice) as refused:
            call_command(*command)

    assert refused.value.returncode == status


@pytest.mark.slow
def test_a_command_exits_quietly_on_a_broken_pipe():
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as pipe:
        done = subprocess.run(
            [sys.executable, "-m", "django", "pgjobs_capacity", "10"],
            stdout=pipe,
            stderr=subprocess.PIPE,
            timeout=60,
            check=False,
        )

    assert (done.returncode, done.stderr) == (141, b"")
