"""Looking up a task by its job name."""

from __future__ import annotations

import sys
import threading
import traceback

import pytest

from django_pgjobs.backend.tasks import find_task, job_name_for_task
from django_pgjobs.definitions.registry import registry
from tests import app
from tests.app import tasks
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.quick

#: A task module whose import blocks until the test opens the gate.
MODULE = """
from tests.app.tasks import task
from tests.backend import test_tasks

test_tasks.begun.set()
test_tasks.gate.wait()

@task
def send():
    pass
"""

begun, gate = threading.Event(), threading.Event()


@pytest.fixture
def modules(tmp_path, monkeypatch):
    """Create one module inside the test app and one outside of all apps."""
    for name in ("late_tasks", "stray_tasks"):
        (tmp_path / f"{name}.py").write_text(MODULE)
    monkeypatch.setattr(app, "__path__", [*app.__path__, str(tmp_path)])
    monkeypatch.syspath_prepend(tmp_path)
    gate.set()
    yield
    for event in (begun, gate):
        event.clear()
    for name in ("tests.app.late_tasks", "stray_tasks"):
        sys.modules.pop(name, None)


@pytest.mark.parametrize(
    "task", [tasks.echo, tasks.echo.using(backend="reports")], ids=["its own", "another"]
)
def test_a_task_is_found_by_the_name_of_its_jobs(task):
    assert find_task(job_name_for_task(task)) == task


@pytest.mark.parametrize(
    "name",
    [
        "",
        "echo",
        "tests.app.tasks",
        "tests.app.tasks.Broken",
        "tests.app.tasks.plain",
        "tests.app.tasks.echo.func",
        "tests.app.tasks.echo@unknown",
        "tests.app.missing.task",
        "os.abort",
    ],
)
def test_only_tasks_are_found(name):
    assert find_task(name) is None


def test_the_tasks_of_other_backends_are_no_jobs():
    assert registry.load(f"{tasks.__name__}.echo").name == "tests.app.tasks.echo"
    assert registry.load(f"{tasks.__name__}.stay") is None


def test_a_module_of_an_app_is_imported(modules):
    assert find_task("tests.app.late_tasks.send").name == "send"


def test_no_other_module_is_imported(modules):
    assert find_task("stray_tasks.send") is None
    assert not begun.is_set()

    import stray_tasks

    assert find_task("stray_tasks.send") is stray_tasks.send


def test_a_lookup_waits_for_an_import_in_another_thread(modules, background):
    """The module is already in sys.modules, but its task isn't defined yet."""
    gate.clear()
    first = background(find_task, "tests.app.late_tasks.send")
    begun.wait()
    second = threading.Thread(target=lambda: found.append(find_task("tests.app.late_tasks.send")))
    found = []
    second.start()
    wait_until(lambda: found or "in acquire" in _stack(second), "it waits, or is done")

    gate.set()
    second.join()

    assert found == [first.result()] != [None]


def _stack(thread):
    return "".join(traceback.format_stack(sys._current_frames().get(thread.ident)))
