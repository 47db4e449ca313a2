"""The project's decimal context changes nothing that the package computes."""

from __future__ import annotations

import decimal
from datetime import timedelta
from decimal import Decimal

import pytest

from django_pgjobs import Limit
from django_pgjobs.fields import IntervalField
from django_pgjobs.parsing import parse_duration, parse_size


@pytest.mark.parametrize("traps", [[], [decimal.Inexact, decimal.FloatOperation]])
def test_durations_sizes_and_costs_are_exact(traps):
    limit = Limit("tokens", per_minute=9_000, cost="count")

    with decimal.localcontext(prec=2, traps=traps):
        assert parse_duration("30 days 1 s") == timedelta(days=30, seconds=1)
        assert parse_duration(86_400.5) == timedelta(days=1, milliseconds=500)
        assert parse_size("1.5 MB") == 1_572_864
        assert IntervalField().from_db_value(Decimal(86_400)) == timedelta(days=1)
        assert [limit.cost_of({"count": count}) for count in (1_234.5, "many")] == [1_235, 1]
