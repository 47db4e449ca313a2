"""Runs ``sql/0043_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0042_lines_by_name")]

    operations = [RunNamedSQL("0043_plans", state_operations=[])]
