"""Autodiscovery: which modules are imported, when, and what a failed import leaves behind."""

from __future__ import annotations

import sys
import textwrap
from importlib import import_module, invalidate_caches

import pytest
from django.core.checks import run_checks
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command

from django_pgjobs import enqueue
from django_pgjobs.checks import check_schedules
from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import DuplicateJobName, InvalidSchedule, UnknownJob
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.testing import run_jobs
from tests.settings import TASKS_FRAMEWORK

pytestmark = pytest.mark.quick

NIGHTLY = """
from django_pgjobs import job

@job(name="nightly", cron="@daily")
def nightly(): pass
"""
PLAIN = NIGHTLY.replace(', cron="@daily"', "")
TASK = f"""
from {TASKS_FRAMEWORK} import task

@task
def knead(): return "kneaded"
"""
MISSING = "import a_queue_that_is_not_installed\n"


@pytest.fixture
def deploy(declare, settings, tmp_path, monkeypatch):
    """Return a function that starts Django again, with the app ``bakery`` and these modules."""
    installed, definitions = settings.INSTALLED_APPS, dict(registry._definitions)
    monkeypatch.setattr(registry, "_declarers", {})
    monkeypatch.setattr(registry, "_failures", None)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    monkeypatch.syspath_prepend(tmp_path)
    (folder := tmp_path / "bakery").mkdir()

    def unload():
        for name in [name for name in sys.modules if name.partition(".")[0] == "bakery"]:
            del sys.modules[name]

    def deploy(**modules):
        unload()
        for path in folder.iterdir():
            path.unlink()
        for name, text in {"__init__": "", "urls": "", **modules}.items():
            (folder / f"{name}.py").write_text(textwrap.dedent(text), encoding="utf-8")
        invalidate_caches()
        registry._definitions, registry._schedules = dict(definitions), {}
        registry._declarers, registry._failures = {}, None
        settings.ROOT_URLCONF = "bakery.urls"
        settings.INSTALLED_APPS = [*installed, "bakery"]

    yield deploy
    unload()


def active():
    return [row.name for row in CronSchedule.objects.filter(removed_at=None)]


@pytest.mark.django_db
@pytest.mark.parametrize(
    "modules",
    [{"tasks": NIGHTLY}, {"urls": "from . import views", "views": NIGHTLY}],
    ids=["tasks", "urls"],
)
def test_migrate_stores_the_schedules_of_discovered_modules(deploy, modules):
    deploy(**modules)

    call_command("migrate", verbosity=0)

    assert active() == ["nightly"]


@pytest.mark.parametrize(
    "knows",
    [
        lambda: registry.find("nightly"),
        lambda: registry.load("nightly"),
        lambda: registry.get("nightly"),
        lambda: "nightly" in registry,
        lambda: "nightly" in registry.names,
        lambda: "nightly" in [one.name for one in registry],
        lambda: registry.schedules,
    ],
    ids=["find", "load", "get", "in", "names", "iteration", "schedules"],
)
def test_every_lookup_knows_the_jobs_of_tasks_modules(deploy, knows):
    deploy(tasks=NIGHTLY)

    assert knows()


def test_the_checks_import_tasks_modules_only_for_their_schedules(deploy):
    deploy(tasks=PLAIN)
    assert check_schedules() == []
    assert "bakery.tasks" not in sys.modules

    deploy(tasks=NIGHTLY.replace("@daily", "0 0 6 * * *"))
    assert [problem.id for problem in check_schedules()] == ["pgjobs.W030"]


def test_a_tasks_module_is_not_imported_while_django_starts(deploy):
    deploy(
        jobs="from django_pgjobs.definitions.registry import registry; registry.find('nightly')",
        tasks=f"from django.apps import apps; assert apps.ready\n{NIGHTLY}",
    )

    assert "bakery.tasks" not in sys.modules
    assert "nightly" in registry


def test_a_declaration_imports_no_other_module(deploy):
    deploy(views=TASK + NIGHTLY.replace("cron=", "concurrency=1, breaker='oven', cron="), tasks="")

    import bakery.views  # noqa: F401

    assert "bakery.tasks" not in sys.modules


def test_a_tasks_module_may_look_up_jobs_while_it_is_discovered(deploy):
    lookup = "from django_pgjobs.definitions.registry import registry; registry.find('other')"
    deploy(tasks=lookup + NIGHTLY)

    assert "nightly" in registry
    assert registry.failed_imports == []


def test_a_circular_import_that_works_in_a_web_process_works(deploy, caplog):
    views = "def page(): pass\nfrom .tasks import nightly"
    deploy(urls="from . import views", views=views, tasks=f"from .views import page\n{NIGHTLY}")

    assert "nightly" in registry
    assert caplog.records == []


@pytest.mark.parametrize("failure", [MISSING, "raise SystemExit(1)"])
def test_a_failed_import_is_logged_and_leaves_nothing_registered(deploy, caplog, failure):
    also = "from django_pgjobs import schedule\nfrom .mails import nightly as mail\n"
    also += "schedule(mail, name='extra', cron='@daily')\n"
    deploy(tasks=NIGHTLY + TASK + also + failure, mails=NIGHTLY.replace('nightly"', 'mail"'))

    assert [one.module for one in registry.failed_imports] == ["bakery.tasks"]
    assert [record.args[0] for record in caplog.records] == ["bakery.tasks"]
    # A worker that sees a task's name tries the import again.
    assert registry.load("bakery.tasks.knead") is None
    with pytest.raises(UnknownJob, match=r"bakery\.tasks"):
        enqueue("nightly")
    # The module that was imported on the way will not run again.
    assert "mail" in registry
    assert [one.name for one in registry.schedules] == ["mail"]


@pytest.mark.django_db
@pytest.mark.parametrize(
    "modules",
    [
        {"tasks": MISSING + NIGHTLY},
        {"tasks": "from .more import *", "more": MISSING + NIGHTLY},
        {"jobs": PLAIN, "tasks": f"{MISSING}schedule(nightly, cron='@daily')"},
        {"jobs": PLAIN, "urls": MISSING},
    ],
    ids=["its module", "a module on the way", "only the schedule's module", "the URLconf"],
)
def test_a_schedule_is_kept_if_its_declaration_may_have_failed_to_import(deploy, modules):
    deploy(tasks=NIGHTLY)
    synchronize(registry)
    deploy(**modules)

    changes = synchronize(registry)

    assert (changes.kept, changes.removed, active()) == (["nightly"], [], ["nightly"])


@pytest.mark.django_db
@pytest.mark.parametrize("jobs", [PLAIN, ""], ids=["cron removed", "job removed"])
def test_the_tasks_module_of_another_queue_does_not_prevent_a_removal(deploy, jobs):
    deploy(jobs=NIGHTLY.replace('name="nightly", ', ""), tasks=MISSING)
    assert synchronize(registry).created == ["bakery.jobs.nightly"]
    deploy(jobs=jobs.replace('(name="nightly")', ""), tasks=MISSING)

    assert synchronize(registry).removed == ["bakery.jobs.nightly"]


def test_job_modules_are_imported_at_startup(deploy, settings):
    settings.PGJOBS = {"JOB_MODULES": ["bakery.mails"]}

    deploy(mails=NIGHTLY)

    assert registry.peek("nightly")


def test_a_missing_job_module_is_an_error():
    from django_pgjobs.definitions.discovery import import_job_modules

    with pytest.raises(ImproperlyConfigured, match=r"JOB_MODULES.*tests\.absent"):
        import_job_modules(["tests.absent"])


@pytest.mark.parametrize("value", [7, [1], [".mails"]])
def test_job_modules_must_be_a_list_of_dotted_paths(value):
    with pytest.raises(ImproperlyConfigured, match="JOB_MODULES"):
        PgJobsSettings.from_mapping({"JOB_MODULES": value})


@pytest.mark.django_db
@pytest.mark.parametrize("backend", ["default", "reports"])
def test_a_moved_task_runs_its_waiting_jobs(deploy, backend):
    deploy(tasks=TASK)
    from bakery.tasks import knead

    waiting = knead.using(backend=backend).enqueue()
    deploy(tasks="from .dough import knead", dough=TASK)

    assert [run.name.partition("@")[0] for run in run_jobs()] == ["bakery.tasks.knead"]
    waiting.refresh()
    assert waiting.return_value == "kneaded"


DIGEST = """
from django_pgjobs import job, schedule
from tests.app.jobs import noop

@job(cron="@daily")
def digest(): pass

schedule(noop, cron="@daily", name="shared")
"""


@pytest.fixture
def second_path(deploy, tmp_path, monkeypatch):
    """Make the app importable as ``apps.bakery`` too."""
    (root := tmp_path / "root").mkdir()
    (root / "apps").symlink_to(tmp_path)
    monkeypatch.syspath_prepend(root)
    yield
    for name in [name for name in sys.modules if name.partition(".")[0] == "apps"]:
        del sys.modules[name]


@pytest.mark.django_db
@pytest.mark.parametrize("module", ["jobs", "tasks"])
def test_a_module_that_is_imported_by_two_paths_has_its_schedules_once(
    deploy, second_path, module
):
    deploy(**{module: DIGEST}, urls=f"import apps.bakery.{module}\nurlpatterns = []")

    (warning,) = run_checks(tags=["urls"])
    synchronize(registry)

    assert warning.id == "pgjobs.W013"
    assert f"as bakery.{module} and as apps.bakery.{module}" in warning.msg
    assert sorted(active()) == [f"bakery.{module}.digest", "shared"]
    assert f"apps.bakery.{module}.digest" in registry


@pytest.mark.parametrize("text", [NIGHTLY, DIGEST.replace("schedule(noop", "schedule(digest")])
def test_a_name_that_a_second_path_takes_again_is_explained(deploy, second_path, text):
    deploy(jobs=text)

    with pytest.raises((DuplicateJobName, InvalidSchedule), match=r"only as bakery\.jobs"):
        import_module("apps.bakery.jobs")
