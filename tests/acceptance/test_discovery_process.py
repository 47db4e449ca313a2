"""A job that only the URLconf imports runs in every kind of worker."""

from __future__ import annotations

import os

import pytest

from tests import factories

pytestmark = pytest.mark.slow

SETTINGS = "from tests.acceptance.settings import *\nROOT_URLCONF = 'job_urls'\n"
URLS = """
from django_pgjobs import job

@job(name="mails.send")
def send(): pass

urlpatterns = []
"""


@pytest.mark.parametrize(
    "options",
    [
        ("--pool", "processes", "--process-concurrency", "1"),
        pytest.param(("--processes", "2"), marks=pytest.mark.exhaustive),
        pytest.param(("--skip-checks",), marks=pytest.mark.exhaustive),
    ],
    ids=["process pool", "supervisor", "threads"],
)
def test_a_job_that_only_the_urlconf_imports_runs(processes, tmp_path, options):
    (tmp_path / "job_settings.py").write_text(SETTINGS, encoding="utf-8")
    (tmp_path / "job_urls.py").write_text(URLS, encoding="utf-8")
    path = [str(tmp_path), *filter(None, [os.environ.get("PYTHONPATH")])]
    processes.environment |= {
        "DJANGO_SETTINGS_MODULE": "job_settings",
        "PYTHONPATH": os.pathsep.join(path),
    }
    job = factories.pending_job(job_name="mails.send")

    processes.worker(*options)

    processes.wait_for_status(job.id, "completed")
