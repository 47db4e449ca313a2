"""Our loggers work even if they existed before Django configured logging."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.fixtures.workers import PATIENCE, ROOT

PROGRAM = """
import logging

import django
from django.conf import settings

import django_pgjobs.embedded

logging.getLogger("django_pgjobs_of_somebody_else")
settings.configure(INSTALLED_APPS=["django_pgjobs"], LOGGING={"version": 1})
django.setup()
for name, logger in logging.root.manager.loggerDict.items():
    if name.startswith("django_pgjobs") and getattr(logger, "disabled", False):
        print(name)
"""


@pytest.mark.slow
def test_importing_the_package_before_setup_silences_none_of_our_loggers():
    disabled = subprocess.check_output(
        [sys.executable, "-c", PROGRAM], cwd=ROOT, text=True, timeout=PATIENCE
    )

    assert disabled.split() == ["django_pgjobs_of_somebody_else"]
