"""Predicting from its source whether an app's ready() would fail on a circular import."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.discovery import must_import_before_ready


class Kiosk:
    name = "kiosk"

    def __init__(self, path):
        self.path = path

    def ready(self):
        import kiosk.signals  # noqa: F401


@pytest.mark.parametrize(
    ("signals", "fails"),
    [
        ("from . import jobs; sent = 1", True),
        ("import os, kiosk.jobs\ndef sent(): ...", True),
        ("from .jobs import send\nasync def sent(): ...", True),
        ("from . import other, mails\nclass sent: ...", True),
        ("import kiosk.mails.absent; import os as sent", True),
        ("sent = 1; from . import jobs; sent = 2", False),
        ("from os import *; from . import jobs; sent = 2", False),
        ("from . import jobs; print(sent)", False),
        ("from . import views; sent = 1", False),
    ],
)
def test_jobs_come_first_only_if_they_need_a_name_that_is_bound_later(tmp_path, signals, fails):
    (tmp_path / "mails").mkdir()
    modules = {
        "signals": signals,
        "jobs": "from .signals import sent",
        "views": "from .signals import sent",
        "mails/__init__": "from .. import jobs",
    }
    for name, source in modules.items():
        (tmp_path / f"{name}.py").write_text(source, encoding="utf-8")

    assert must_import_before_ready(Kiosk(tmp_path), "kiosk.jobs") is fails
