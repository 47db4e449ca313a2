"""The stops of the tour. They share one database, and any of them can run alone."""

from __future__ import annotations

import html
import os
import re
import subprocess
import sys
import time

import django
import psycopg
import pytest

django.setup()

# ruff: noqa: E402 - these need the app registry
import pgtrigger
from constance import config
from django.apps import apps
from django.conf import settings
from django.contrib.auth.models import Permission, User
from django.core.cache import cache
from django.core.management import call_command
from django.db import connections
from django.test import Client
from reversion.models import Version

from django_pgjobs import enqueue_batch, enqueue_many, get_job, monitoring, operations
from django_pgjobs.models import ActiveJob, CronSchedule, TenantConfig
from django_pgjobs.views import progress_url
from tests.tour.comparison import HOSTS, compare
from tests.tour.shop import jobs
from tests.tour.shop.models import Order

PATIENCE = 60
ADMIN = "/admin/django_pgjobs/"
MANAGE = [sys.executable, "-m", "django"]


def manage(*arguments):
    done = subprocess.run([*MANAGE, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


@pytest.fixture(scope="module", autouse=True)
def _site():
    with psycopg.connect(os.environ["DATABASE_URL"], dbname="postgres", autocommit=True) as server:
        server.execute("CREATE DATABASE tour")
    (settings.FOLDER / "shop_migrations").mkdir()
    (settings.FOLDER / "shop_migrations" / "__init__.py").touch()
    manage("makemigrations", "shop")
    manage("migrate")
    config.TITLE = "Shipped"


@pytest.fixture(scope="module")
def client():
    client = Client()
    client.force_login(User.objects.create_superuser("admin"))
    return client


@pytest.fixture(scope="class")
def worker():
    log = settings.FOLDER / "worker.log"
    command = [*MANAGE, "pgjobs_worker", "--maintain", "--process-concurrency", "1"]
    with log.open("w") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:
        try:
            assert jobs.notify.enqueue().wait(PATIENCE), log.read_text()
            yield
        finally:
            process.terminate()
    text = log.read_text()
    assert process.returncode == 0, text
    assert "Logging error" not in text
    assert [line for line in re.findall(r"\[error.*", text) if jobs.hang.name not in line] == []


@pytest.mark.parametrize("host", HOSTS)
def test_code_behaves_in_a_job_as_in_a_command(host):
    settings_module = "tests.tour.everyday.settings_with_packages"

    assert compare(host, os.environ | {"DJANGO_SETTINGS_MODULE": settings_module}) == {}


def test_a_form_in_a_job_module_has_its_translated_fields():
    assert "name_de" in jobs.CategoryForm.base_fields


@pytest.mark.usefixtures("worker")
class TestWithWorker:
    @pytest.mark.parametrize("way", jobs.SHIPPING)
    def test_a_request_enqueues_a_job_whose_changes_are_tracked(self, client, way):
        placed = client.post(f"/order/{way}/").json()
        job = get_job(placed["job"])

        assert job.wait(PATIENCE)
        assert (job.error, job.result) == (None, "Shipped")
        order = Order.objects.get(pk=placed["order"])
        assert order.title == order.history.latest().title == "Shipped"
        assert Version.objects.get_for_object(order).count() == 2
        events = apps.get_model("shop.OrderEvent").objects.filter(pgh_obj=order)
        assert events.latest("pgh_id").pgh_context.metadata == {"source": "job"}

    def test_status_and_progress_are_fresh(self, client):
        operations.pause("default")
        job = jobs.export.enqueue()
        row = ActiveJob.objects.get(pk=job.id)
        row.refresh_from_db()
        assert job.status == row.status == "pending"
        try:
            operations.resume("default")
            wait_until(lambda: "halfway" in client.get(progress_url(job)).text)
            row.refresh_from_db()
            assert get_job(job.id).status == row.status == "running"
        finally:
            (settings.FOLDER / "finish").touch()
        assert job.wait(PATIENCE)

    def test_the_api_works_while_a_trigger_is_ignored(self):
        with pgtrigger.ignore("shop.Order:keep"):
            enqueue_many([jobs.notify.prepare() for _ in range(1500)])
            enqueue_batch([jobs.notify.prepare()], on_success=jobs.notify.prepare())
            operations.put_schedule(jobs.notify, name="often", every=1)
            wait_until(CronSchedule.objects.filter(name="often").exclude(next_run_at=None).exists)
            operations.put_schedule(jobs.notify, name="often", cron="0 0 1 1 *")
            job = jobs.notify.enqueue()
            assert monitoring.health()
            assert monitoring.diagnose(job)
            assert job.wait(PATIENCE)

    def test_the_admin_changes_jobs_and_tenants(self, client):
        job = jobs.notify.using(delay=3600).enqueue()
        client.post(f"{ADMIN}activejob/{job.id}/cancel/")
        assert get_job(job.id).status == "cancelled"
        client.post(f"{ADMIN}completedjob/{job.id}/redrive/")
        assert get_job(job.id).status == "scheduled"

        form = {"tenant_id": 7, "max_concurrent_jobs": 5, "max_enqueue_per_minute": 60}
        form |= {"priority_boost": 0, "quota_weight": 10}
        assert client.post(f"{ADMIN}tenantconfig/add/", form).status_code == 302
        assert TenantConfig.objects.filter(**form).exists()
        # The second time, the form must find the first.
        assert client.post(f"{ADMIN}tenantconfig/add/", form).status_code == 200
        client.post(f"{ADMIN}tenantconfig/7/change/", {**form, "quota_weight": 20})
        assert TenantConfig.objects.get(pk=7).quota_weight == 20
        client.post(f"{ADMIN}tenantconfig/7/delete/", {"post": "yes"})
        assert not TenantConfig.objects.filter(pk=7).exists()

    def test_every_linked_admin_page_opens(self, client):
        jobs.notify.using(delay=3600).enqueue()
        assert jobs.hang.enqueue().wait(PATIENCE)
        paths, kinds, errors = [ADMIN], set(), {}
        for path in paths:
            try:
                response = client.get(path, follow=True)
                assert response.status_code == 200
            except Exception as error:
                errors[path] = repr(error)
                continue
            for link in re.findall(f'href="({ADMIN}[^"#]*)', response.getvalue().decode()):
                if (kind := re.sub(r"\d+|\?.*", "", link)) not in kinds:
                    kinds.add(kind)
                    paths.append(html.unescape(link))

        assert errors == {}
        assert len(paths) > 25


def test_the_admin_respects_permissions():
    client, user = Client(), User.objects.create_user("viewer", is_staff=True)
    user.user_permissions.add(Permission.objects.get(codename="view_activejob"))
    client.force_login(user)
    job = jobs.notify.using(delay=3600).enqueue()

    assert client.get(f"{ADMIN}activejob/{job.id}/change/").status_code == 200
    assert client.post(f"{ADMIN}activejob/{job.id}/cancel/").status_code == 403


@pytest.mark.parametrize(
    "command",
    [
        "makemigrations --check --dry-run django_pgjobs",
        "pgjobs_list",
        "pgjobs_stats",
        "createinitialrevisions",
        "graph_models --dot django_pgjobs",
        "list_model_info",
        "show_urls",
        "validate_templates",
    ],
)
def test_commands_run(command):
    call_command(*command.split())


def test_a_fixture_of_our_tables_loads():
    """Loading sends each row to the signal receivers of the audit packages and caches."""
    path = settings.FOLDER / "jobs.json"
    job = jobs.notify.using(delay=3600).enqueue()

    # The history is long, and the audit log refuses to be overwritten.
    left_out = ["django_pgjobs.CompletedJob", "django_pgjobs.AuditEntry"]
    call_command("dumpdata", "django_pgjobs", exclude=left_out, output=path)
    call_command("loaddata", path)

    assert get_job(job.id).status == "scheduled"


def test_the_test_helpers_work():
    # The caches can't tell the test database from the real one.
    cache.clear()
    try:
        manage("test", "--noinput", "tests.tour.shop.tests")
    finally:
        cache.clear()


def test_a_job_runs_after_a_restore():
    job = jobs.notify.enqueue()
    manage("dbbackup")
    job.cancel()
    connections.close_all()

    manage("dbrestore", "--noinput", "--database", "default")

    assert get_job(job.id).status == "pending"
    manage("pgjobs_worker", "--until-empty", "--process-concurrency", "1")
    assert get_job(job.id).status == "completed"
