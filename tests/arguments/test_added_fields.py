"""A field that was added to a public dataclass is stored only if it is set."""

from __future__ import annotations

import pytest

from django_pgjobs.arguments.objects import to_data
from django_pgjobs.operations import Erasure, UnsuccessfulFilter


@pytest.mark.parametrize(
    ("kind", "name", "value"),
    [
        (Erasure, "tenant_keys", 2),
        (UnsuccessfulFilter, "fault", "site"),
        (UnsuccessfulFilter, "error_classes", "none"),
    ],
)
def test_only_the_default_is_left_out(kind, name, value):
    assert name not in to_data(kind())
    assert to_data(kind(**{name: value}))[name] == value
