"""Large arguments in a real S3 server, through django-storages: ``make integration NAME=s3``."""

from __future__ import annotations

import json
import os
from contextlib import closing
from datetime import UTC, datetime, timedelta
from io import StringIO

import boto3
import pytest
from botocore.config import Config
from django.core.management import call_command
from django.db import transaction

from django_pgjobs import operations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import OperationError, PayloadNotStored
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import Person
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import pay

from .server import ACCESS_KEY, SECRET_KEY, running_seaweedfs

pytestmark = pytest.mark.usefixtures("tables", "bucket")

OF_ADA = "Grüße an ada@example.com. " * 4000
OF_BOB = OF_ADA.replace("ada", "bob")
CONFIG = Config(s3={"addressing_style": "path"}, proxies={}, retries={"total_max_attempts": 1})


class Bucket:
    """A bucket as the server sees it, and the project's storage in it."""

    # One for all tests, because each bucket takes several of the server's volumes.
    name = "jobs"

    def __init__(self, client, settings, location):
        self.client, self.settings, self.location = client, settings, location
        self.configure()

    def configure(self, **changes):
        options = {
            "endpoint_url": self.client.meta.endpoint_url,
            "access_key": ACCESS_KEY,
            "secret_key": SECRET_KEY,
            "region_name": "us-east-1",
            "client_config": CONFIG,
            "bucket_name": self.name,
            "location": self.location,
        }
        storage = {"BACKEND": "storages.backends.s3.S3Storage", "OPTIONS": options | changes}
        self.settings.STORAGES = {**self.settings.STORAGES, "jobs": storage}

    def list_keys(self):
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=self.name)
        return {one["Key"] for page in pages for one in page.get("Contents", ())}

    def read(self, key):
        return self.client.get_object(Bucket=self.name, Key=key)["Body"].read()

    def write(self, key, content):
        self.client.put_object(Bucket=self.name, Key=key, Body=content)

    def delete(self, key):
        self.client.delete_object(Bucket=self.name, Key=key)

    def make_older(self):
        """Move today's files back a week. The server refuses requests from a shifted clock."""
        today = datetime.now(UTC).date()
        days = (f"/{today}/", f"/{today - timedelta(days=7)}/")
        for key in self.list_keys():
            content = self.read(key)
            self.delete(key)
            self.write(key.replace(*days), content)
        for model in (ActiveJob, CompletedJob):
            for pk, payload in model.objects.values_list("pk", "payload"):
                older = json.loads(json.dumps(payload).replace(*days))
                model.objects.filter(pk=pk).update(payload=older)


@pytest.fixture(scope="session")
def client(tmp_path_factory):
    with (
        pytest.MonkeyPatch.context() as patch,
        running_seaweedfs(tmp_path_factory.mktemp("seaweedfs")) as url,
    ):
        # boto3 must find no real account, and ask no instance metadata service for one.
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            patch.delenv(name)
        patch.setenv("AWS_CONFIG_FILE", os.devnull)
        patch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        session = boto3.Session(ACCESS_KEY, SECRET_KEY, region_name="us-east-1")
        with closing(session.client("s3", endpoint_url=url, config=CONFIG)) as client:
            client.create_bucket(Bucket=Bucket.name)
            yield client


@pytest.fixture(params=["", "site/private"], ids=["root", "location"])
def bucket(request, client, settings):
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs", "ENCRYPTION_KEYS": [new_key()]}
    bucket = Bucket(client, settings, request.param)
    for key in bucket.list_keys():
        bucket.delete(key)
    return bucket


@pytest.fixture
def seen():
    return []


@pytest.fixture
def take(declare, seen):
    @declare(name="tests.take", max_attempts=1)
    def take(text: str):
        seen.append(text)

    return take


def sweep(*options):
    call_command("pgjobs_sweep", "--json", *options, stdout=(out := StringIO()))
    return json.loads(out.getvalue())


# boto3 transfers more than 8 MiB in parts.
@pytest.mark.parametrize("repeats", [1, 100], ids=["one part", "multipart"])
def test_the_handler_gets_the_argument_whole(bucket, take, seen, repeats):
    take.enqueue(OF_ADA * repeats)

    assert len(json.dumps(ActiveJob.objects.get().payload)) < 200
    assert len(bucket.list_keys()) == 1
    run_jobs()
    assert seen == [OF_ADA * repeats]


def test_an_encrypted_argument_is_encrypted_in_the_bucket(bucket):
    job = pay.enqueue(7, iban=OF_ADA)
    run_jobs()

    (key,) = bucket.list_keys()
    assert b"ada@" not in bucket.read(key)
    assert job.result == f"{len(OF_ADA)} characters"


def test_the_sweep_deletes_only_old_files_that_no_job_has(bucket, take, seen):
    take.enqueue(OF_BOB)
    run_jobs()
    take.enqueue(OF_ADA)
    bucket.make_older()
    bucket.write(min(bucket.list_keys()).rpartition("/")[0] + "/notes.json", b"{}")
    kept = bucket.list_keys()
    operations.purge([take.enqueue(OF_ADA).id])
    with transaction.atomic():
        take.enqueue(OF_ADA)
        transaction.set_rollback(True)

    assert sweep() == {"used": 2, "unused": 0}
    bucket.make_older()
    assert sweep("--dry-run") == sweep() == {"used": 2, "unused": 2}

    assert bucket.list_keys() == kept
    run_jobs()
    assert seen == [OF_BOB, OF_ADA]


def test_the_sweep_reads_a_listing_of_several_pages(bucket, take):
    take.enqueue(OF_ADA)
    bucket.make_older()
    (used,) = bucket.list_keys()
    for number in range(1010):
        # The start of the name says that this installation wrote it.
        bucket.write(f"{used.removesuffix('.json')[:-8]}{number:08x}.json", b"7")

    assert sweep() == {"used": 1, "unused": 1010}
    assert bucket.list_keys() == {used}


def test_the_sweep_of_an_empty_bucket_finds_nothing():
    assert sweep() == {"used": 0, "unused": 0}


@pytest.mark.parametrize(
    "person", [Person(text="ada@example.com"), Person(tag="ada")], ids=["text", "tag"]
)
def test_an_erasure_deletes_only_the_files_of_its_person(bucket, take, person):
    take.enqueue(OF_BOB)
    of_bob = bucket.list_keys()
    pay.using(tags=["ada"]).enqueue(7, iban=OF_ADA)
    run_jobs()
    take.using(tags=["ada"]).enqueue(OF_ADA)
    assert len(bucket.list_keys()) == 3

    assert operations.erase(person).jobs == 2

    assert bucket.list_keys() == of_bob


def test_a_second_erasure_deletes_the_file_that_the_server_kept(bucket, take):
    take.using(tags=["ada"]).enqueue(OF_ADA)
    bucket.configure(secret_key="outdated")
    with pytest.raises(OperationError):
        operations.erase(Person(tag="ada"))
    assert bucket.list_keys()

    bucket.configure()
    operations.erase(Person(tag="ada"))

    assert bucket.list_keys() == set()


def test_a_job_without_its_file_is_dead_and_can_be_redriven_with_it(bucket, take, seen):
    job = take.enqueue(OF_ADA)
    (key,) = bucket.list_keys()
    take.enqueue(OF_BOB)
    content = bucket.read(key)
    bucket.delete(key)
    run_jobs(raise_errors=False)
    assert CompletedJob.objects.get(pk=job.id).status == "dead"

    bucket.write(key, content)
    operations.redrive([job.id])
    run_jobs()

    assert seen == [OF_BOB, OF_ADA]


@pytest.mark.parametrize(
    "mistake",
    [{"secret_key": "outdated"}, {"location": "elsewhere"}, {"bucket_name": "missing"}],
    ids=str,
)
def test_a_misconfigured_worker_costs_a_job_no_attempt(bucket, take, seen, mistake):
    take.enqueue(OF_ADA)
    bucket.configure(**mistake)
    run_jobs(raise_errors=False)
    assert seen == []

    bucket.configure()
    advance("1 hour")
    run_jobs()

    assert seen == [OF_ADA]


def test_a_refused_upload_fails_the_enqueue_but_not_the_transaction(bucket, take, seen):
    bucket.configure(secret_key="outdated")

    with transaction.atomic():
        with pytest.raises(PayloadNotStored):
            take.enqueue(OF_ADA)
        take.enqueue("small")
    run_jobs()

    assert (seen, bucket.list_keys()) == (["small"], set())
