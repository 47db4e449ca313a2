"""The forced exit of a process that hangs during shutdown."""

from __future__ import annotations

import subprocess
import sys

import pytest

HANGING = """
from datetime import timedelta
from threading import Event
from django_pgjobs.management.stop_signals import run_in_thread

run_in_thread(Event().wait, is_stopping=lambda: True, stop_timeout=timedelta(seconds=0.2))
"""


@pytest.mark.slow
def test_the_process_exits_if_the_work_does_not_stop():
    process = subprocess.run([sys.executable, "-c", HANGING], timeout=60, check=False)

    assert process.returncode == 3


@pytest.mark.slow
def test_the_stop_timeout_applies_only_after_a_stop_request():
    working = HANGING.replace("Event().wait", "lambda: Event().wait(1)").replace("True", "False")

    process = subprocess.run([sys.executable, "-c", working], timeout=60, check=False)

    assert process.returncode == 0
