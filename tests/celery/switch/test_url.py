"""The broker URL pgjobs:// as a project's only setting."""

from __future__ import annotations

import subprocess
import sys

import pytest

from django_pgjobs.celery.loading import SCHEME, TRANSPORT

pytestmark = pytest.mark.slow

COMMAND = """
import sys, celery.bin.celery
assert not {"django.db", "django_pgjobs"} & sys.modules.keys()
"""
LATE_IMPORT = """
import django, django.conf
django.conf.settings.configure(INSTALLED_APPS=["django_pgjobs"], CELERY_BROKER_URL="pgjobs://")
django.setup()
"""


@pytest.mark.parametrize("program", [COMMAND, LATE_IMPORT], ids=["command", "late import"])
def test_kombu_knows_the_scheme(program):
    program += f"import kombu.transport; print(kombu.transport.TRANSPORT_ALIASES[{SCHEME!r}])"

    assert subprocess.check_output([sys.executable, "-c", program], text=True).strip() == TRANSPORT
