"""Two packages on a real worker, with the README's one setting. The test installs them."""

from __future__ import annotations

import re
import subprocess

import pytest

from tests.docs.conftest import wheel
from tests.docs.reader import Stranger
from tests.outbox.brokers import MOTO
from tools.interpreters import find_python
from tools.machine import free_port

__all__ = ["wheel"]

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(900)]

PACKAGES = ("django-pictures==2.0.1", "django-tasks-monitor==0.1.0", "django-storages[s3]")

SETTINGS = """
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "packages"}}
INSTALLED_APPS += ["django_pgjobs", "pictures", "tasks_monitor", "gallery"]
TASKS = {"default": {"BACKEND": "django_pgjobs.backend.PgJobsBackend"}}

PICTURES = {"FILE_TYPES": ["WEBP", "JPEG"], "USE_PLACEHOLDERS": False}
"""

# django-pictures repeats these options for each size of a photo.
STORAGE = """
STORAGES = {
    "staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"},
    "default": {
        "BACKEND": "storages.backends.s3.S3Storage",
        "OPTIONS": {
            "endpoint_url": "http://127.0.0.1:%d",
            "access_key": "AKIAIOSFODNN7EXAMPLE",
            "secret_key": "canary-wJalrXUtnFEMI-K7MDENG-bPxRfiCYEXAMPLEKEY",
            "bucket_name": "photos-of-the-gallery",
            "region_name": "us-east-1",
            "location": "media/uploads/production",
            "custom_domain": "photos.gallery.example.com",
            "addressing_style": "path",
            "signature_version": "s3v4",
            "querystring_auth": False,
            "object_parameters": {"CacheControl": "public, max-age=31536000, immutable"},
        },
    },
}
"""

MODELS = """
from django.db import models
from pictures.models import PictureField

class Photo(models.Model):
    width = models.PositiveIntegerField(null=True)
    height = models.PositiveIntegerField(null=True)
    image = PictureField(
        aspect_ratios=[None, "1/1", "3/2", "16/9"], width_field="width", height_field="height"
    )
"""

TASKS = """
from django.tasks import task

@task
def export(customer): ...
"""

UPLOAD = """
import io
from django.core.files.base import ContentFile
from django.core.files.storage import default_storage
from gallery.models import Photo
from PIL import Image

default_storage.bucket.create()
Image.new("RGB", (4000, 3000), "teal").save(photo := io.BytesIO(), "JPEG")
Photo.objects.create(image=ContentFile(photo.getvalue(), name="holiday.jpg"))
"""

COUNT_MISSING = """
from django.core.files.storage import default_storage
from gallery.models import Photo
from tasks_monitor.models import TaskRecord

ratios = Photo.objects.get().image.aspect_ratios.values()
names = [one.name for ratio in ratios for sizes in ratio.values() for one in sizes.values()]
missing = [name for name in names if not default_storage.exists(name)]
record = TaskRecord.objects.get()
print(len(names), len(missing), record.status, record.queue_name)
"""

MEASURE = """
from django_pgjobs.models import ActiveJob

stored = str(ActiveJob.objects.get().payload)
print(len(stored) > 64 * 1024, "canary" in stored)
"""

CANCEL = """
from django_pgjobs.operations import cancel
from gallery.tasks import export
from tasks_monitor.models import TaskRecord

result = export.enqueue("ann")
records = TaskRecord.objects.filter(result_id=result.id)
print(records.get().status)
cancel(result)
print(records.get().status, records.get().finished_at is not None)
"""


def find_newest_python(folder):
    """Return Python 3.14, which django-pictures needs."""
    if python := find_python(["3.14"]):
        return python
    channel = ["--override-channels", "--channel", "conda-forge"]
    create = ["micromamba", "create", "--quiet", "--yes", "--prefix", folder, *channel]
    subprocess.run([*create, "python=3.14"], check=True)
    return str(folder / "bin/python3.14")


@pytest.fixture(scope="module")
def site(wheel, tmp_path_factory):
    python = find_newest_python(tmp_path_factory.mktemp("python") / "3.14")
    developer = Stranger(tmp_path_factory.mktemp("site"), "packages", python)
    port = free_port()
    with developer.running:
        s3 = subprocess.Popen(
            [MOTO, "-H", "127.0.0.1", "-p", str(port)], stderr=subprocess.DEVNULL
        )
        developer.running.callback(s3.wait)
        developer.running.callback(s3.terminate)
        developer.environment["AWS_EC2_METADATA_DISABLED"] = "true"
        developer.install(wheel, "psycopg[binary]", *PACKAGES)
        developer.run("-m", "django", "startproject", "mysite", ".")
        developer.write("gallery/models.py", MODELS)
        developer.write("gallery/tasks.py", TASKS)
        developer.write("mysite/settings.py", SETTINGS + STORAGE % port, at_the_end=True)
        developer.make_database()
        developer.run("manage.py", "makemigrations", "gallery")
        developer.run("manage.py", "migrate")
        yield developer


def shell(site, code):
    """Return the lines that some code prints, without those of the log."""
    output = site.run("manage.py", "shell", "--verbosity", "0", "--command", code)
    return [line for line in output.splitlines() if not re.search("worker|Task id=", line)]


def test_django_pictures_resizes_a_large_photo_on_s3(site):
    shell(site, UPLOAD)
    assert shell(site, MEASURE) == ["True False"]

    site.run("manage.py", "pgjobs_worker", "--until-empty")

    assert shell(site, COUNT_MISSING) == ["144 0 SUCCESSFUL pictures"]


def test_django_tasks_monitor_shows_a_cancelled_task_as_ended(site):
    assert shell(site, CANCEL) == ["READY", "FAILED True"]
