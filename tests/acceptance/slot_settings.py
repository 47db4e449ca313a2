"""Settings with a small connection pool, and jobs that leave things in their slot."""

from __future__ import annotations

from tests.acceptance.settings import *  # noqa: F403
from tests.acceptance.settings import DATABASES, PGJOBS

DATABASES["default"]["OPTIONS"] = {"pool": {"min_size": 2, "timeout": 10}}
PGJOBS |= {"JOB_MODULES": ["tests.acceptance.slot_jobs"], "ASYNC_THREADS": 1}
