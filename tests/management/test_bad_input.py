"""Commands with hostile rows, senseless options and broken databases."""

from __future__ import annotations

import pytest
from django.core.management import CommandError, call_command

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


def test_a_number_beyond_measure_is_refused():
    with pytest.raises(CommandError, match="too large"):
        call_command("pgjobs_list", f"--limit={10**30}")
