"""Time limits that a busy machine would hit in tests that are about something else."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, settings

#: In seconds.
DAY, MIDNIGHT_MARGIN = 86_400, 30

# Runs are repeatable unless PGJOBS_EXAMPLES asks for a search, as in the stateful test.
settings.register_profile(
    "pgjobs",
    deadline=None,
    derandomize="PGJOBS_EXAMPLES" not in os.environ,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("pgjobs")


@pytest.fixture(scope="session", autouse=True)
def shipped_admin_timeout() -> Iterator[str]:
    """Give admin pages time for their queries, and return the timeout that they normally have.

    They normally leave out what takes more than a second. A test of that sets the timeout itself.
    """
    # It needs Django to be set up.
    from django_pgjobs.admin.common import timeouts

    shipped = timeouts.LONGEST
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(timeouts, "LONGEST", "30s")
        patch.setattr("django_pgjobs.administration.bulk.previews._AT_ONCE", "30s")
        patch.setattr("django_pgjobs.administration.bulk.previews._SECONDS", 30.0)
        yield shipped


def pytest_runtest_setup() -> None:
    """Start no test just before midnight UTC, when the history's partition of "today" changes."""
    if (left := -time.time() % DAY) < MIDNIGHT_MARGIN:
        time.sleep(left + 1)
