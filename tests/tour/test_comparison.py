"""The tour's comparison without its other packages. ``scenarios.py`` repeats it with them."""

from __future__ import annotations

import os
import tempfile

import pytest

pytest.importorskip("redis")

from tests.fixtures.database import url_of
from tests.tiers import sample
from tests.tour.comparison import HOSTS, compare, redis_server

pytestmark = pytest.mark.slow


@pytest.fixture
def environment(connection):
    # Not tmp_path, which can be too long for a socket.
    with tempfile.TemporaryDirectory() as folder, redis_server(folder):
        yield os.environ | {
            "DATABASE_URL": url_of(connection),
            "DJANGO_SETTINGS_MODULE": "tests.tour.everyday.settings",
            "TOUR_FOLDER": folder,
        }


@pytest.mark.parametrize("host", ["async", *sample(host for host in HOSTS if host != "async")])
def test_code_behaves_in_a_job_as_in_a_command(environment, host):
    assert compare(host, environment) == {}
