"""Logging in a worker's process, with and without the project's own configuration."""

from __future__ import annotations

import subprocess
import sys

import pytest

pytestmark = pytest.mark.exhaustive

PROGRAM = """
import logging, sys
import django
from celery import Celery, signals
from celery.utils.log import get_logger, get_task_logger
from django.conf import settings

settings.configure(INSTALLED_APPS=["django_pgjobs"])
django.setup()

from django_pgjobs.celery.running.lifecycle import CeleryExtension
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.utils.terminal import log_to_stderr
from django_pgjobs.worker.run.log_capture import LogCapture


def add_handler(logger, **kwargs):
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("own %(message)s"))
    logger.addHandler(handler)


def reformat(logger, **kwargs):
    logger.handlers[0].setFormatter(logging.Formatter("own %(message)s"))


def configure(**kwargs):
    logging.basicConfig(format="root %(message)s")


exec(sys.argv[1])
log_to_stderr()
capture = LogCapture.start(get_settings(), registry)
capture.addFilter(lambda record: print(record.msg) or True)
extension = CeleryExtension(Celery(fixups=[]))
extension._start()
extension._start()

get_task_logger("shop.tasks").info("task-info")
get_task_logger("shop.tasks").warning("task-warning")
logging.getLogger("shop.models").warning("plain-warning")
logging.getLogger("django_pgjobs.worker").warning("worker-warning")
get_logger("celery.app.trace").error("outcome", extra=dict(data=None))
"""

BOTH = "signals.after_setup_logger.connect({0}); signals.after_setup_task_logger.connect({0})"
WARNINGS = ["task-warning", "plain-warning", "worker-warning"]


def run(setup):
    """Return the lines on stderr. Every warning must also reach the job's stored log, once."""
    command = [sys.executable, "-c", PROGRAM, setup]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert [line for line in done.stdout.split() if "warning" in line] == WARNINGS
    return done.stderr.splitlines()


@pytest.mark.slow
def test_without_configuration_each_line_is_printed_once():
    assert [line.split()[-1] for line in run("")] == ["task-info", *WARNINGS]


@pytest.mark.parametrize("setup", ["configure()", "signals.setup_logging.connect(configure)"])
def test_the_projects_root_logger_is_left_alone(setup):
    assert run(setup) == [f"root {text}" for text in (*WARNINGS, "outcome")]


def test_the_handlers_of_receivers_get_each_line_once():
    lines = run(BOTH.format("add_handler"))

    assert lines == [f"own {text}" for text in ("task-info", *WARNINGS, "outcome")]


def test_receivers_can_reformat_the_default_handlers():
    lines = run(BOTH.format("reformat"))

    assert lines[:3] == ["own task-info", "own task-warning", "own plain-warning"]


def test_a_receivers_handler_does_not_take_task_lines_from_the_projects():
    lines = run("configure(); signals.after_setup_task_logger.connect(add_handler)")

    assert lines[:2] == ["own task-warning", "root task-warning"]
