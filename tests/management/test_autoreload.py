"""Detection of code changes. The rest is in tests/acceptance/test_reload_process.py."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest
from django.utils.autoreload import file_changed

from django_pgjobs.management.autoreload import FileWatcher


@pytest.fixture
def reads_anew():
    """Connect a receiver that handles templates, as Django's own does."""

    def read_anew(*, file_path, **kwargs):
        return file_path.suffix == ".html"

    file_changed.connect(read_anew)
    yield
    file_changed.disconnect(read_anew)


def test_a_file_that_a_receiver_handled_is_not_a_change(reads_anew):
    watch = FileWatcher()

    watch.notify_file_changed(Path("/shop/receipt.html"))
    watch.notify_file_changed(Path("/shop/jobs.py"))

    assert watch.take() == ["/shop/jobs.py"]
    assert watch.take() == []


@pytest.mark.parametrize(
    ("broken", "saved"),
    [
        (None, "jobs.py"),
        (None, "tasks/__init__.py"),
        ("tasks.py", "tasks.py"),
        ("tasks.py", "helpers.py"),
    ],
)
def test_a_new_or_repaired_job_module_is_a_change(settings, tmp_path, monkeypatch, broken, saved):
    (folder := tmp_path.resolve() / "kiosk").mkdir()
    for name in filter(None, ["__init__.py", "helpers.py", broken]):
        (folder / name).touch()
        os.utime(folder / name, (1, 1))
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(FileWatcher, "SLEEP_TIME", 0)
    sys.modules.pop("kiosk", None)
    settings.INSTALLED_APPS = [*settings.INSTALLED_APPS, "kiosk"]
    changes = FileWatcher().changes()
    assert next(changes) == next(changes) == []

    (folder / saved).parent.mkdir(exist_ok=True)
    (folder / saved).touch()

    assert next(changes) == [str(folder / saved)]
