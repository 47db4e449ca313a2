"""Runs ``sql/0044_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0043_failure_streaks")]

    operations = [RunNamedSQL("0044_plans", state_operations=[])]
