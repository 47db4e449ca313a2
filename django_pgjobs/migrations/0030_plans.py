"""Runs ``sql/0030_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0029_progress_baseline")]

    operations = [RunNamedSQL("0030_plans", state_operations=[])]
