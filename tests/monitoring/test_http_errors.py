"""HTTP errors with different status codes are different errors."""

from __future__ import annotations

from hashlib import sha256
from http import HTTPStatus
from types import SimpleNamespace

import pytest

from django_pgjobs.handler.errors import fingerprint_error
from django_pgjobs.operations import mute_error, unmute_error
from tests import factories
from tests.monitoring.backlogs import problems_of, set_up_site


def error(name="ApiError", **attributes):
    return type(name, (Exception,), attributes)()


@pytest.mark.parametrize(
    ("attributes", "suffix"),
    [
        ({"status_code": 401}, "401"),
        ({"status": HTTPStatus.UNAUTHORIZED}, "401"),
        ({"http_status": 401}, "401"),
        ({"status": "failed", "response": SimpleNamespace(status_code=401)}, "401"),
        ({"response": {"ResponseMetadata": {"HTTPStatusCode": 503}}}, "503"),
        ({"__cause__": error(status=429)}, "429"),
        ({"response": None}, ""),
        ({"status": 137}, ""),
        ({"status": property(lambda self: 1 / 0)}, ""),
    ],
)
def test_the_status_code_extends_the_fingerprint(attributes, suffix):
    assert fingerprint_error(error(**attributes)) == fingerprint_error(error()) + suffix


@pytest.mark.parametrize("name", ["S3Error", "ApiError"])
def test_a_mute_covers_one_status_code_and_an_older_one_all(connection, name):
    set_up_site(connection)
    bad_input, outage, stored = (
        fingerprint_error(error(name, status=n)) for n in (400, 401, None)
    )
    for fingerprint in (bad_input, outage):
        factories.dead_job(fingerprint=fingerprint)

    mute_error(bad_input)
    assert ["401" in one.text for one in problems_of(connection)] == [True]

    mute_error(stored)
    assert problems_of(connection) == []

    unmute_error(bad_input)
    assert len(problems_of(connection)) == 2


def test_a_mute_from_before_the_job_name_counted_still_applies(connection):
    set_up_site(connection)
    for status in (400, 401):
        factories.dead_job(
            fingerprint=fingerprint_error(error("ApiError", status=status), "export")
        )

    mute_error(fingerprint_error(error("ApiError", status=400)))

    assert ["401" in one.text for one in problems_of(connection)] == [True]


@pytest.mark.parametrize(
    ("muted_class", "muted_job", "is_covered"),
    [
        ("S3Error", "", True),
        ("S3Error", "export", True),
        ("S3Error", "import", False),
        ("S4Error", "", False),
    ],
)
def test_released_mutes_of_a_class_with_digits_apply(
    connection, muted_class, muted_job, is_covered
):
    set_up_site(connection)
    fingerprint = fingerprint_error(error("S3Error", status=400), "export")
    factories.dead_job(fingerprint=fingerprint)
    # 0.7 hashed the class, and 0.9 the class with the job's name.
    variant = sha256(f"{__name__}.{muted_class}{muted_job}".encode()).hexdigest()[:6]

    mute_error(f"{fingerprint[:16]}{variant}400")

    assert (problems_of(connection) == []) is is_covered
