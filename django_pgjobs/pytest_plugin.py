"""The pytest plugin, which is registered automatically when the package is installed.

pytest imports it before Django's settings are configured, so it must not import any models.
"""

from __future__ import annotations

from types import ModuleType

import pytest


@pytest.fixture
def pgjobs(db: None) -> ModuleType:
    """Return ``django_pgjobs.testing``, and give the test access to the database."""
    from . import testing  # noqa: PLC0415

    return testing
