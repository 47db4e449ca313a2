"""These tests change a library as a future release might, and see the warning or the refusal."""

from __future__ import annotations

import pytest


@pytest.fixture
def probe_again():
    """Return a function that makes assumptions forget their results, now and after the test."""
    probed = []

    def forget(*assumptions):
        probed.extend(assumptions)
        for assumption in probed:
            vars(assumption).pop("problem", None)
            vars(assumption).pop("holds", None)

    yield forget
    forget()
