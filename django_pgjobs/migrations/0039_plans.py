"""Runs ``sql/0039_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0038_batch_periods")]

    operations = [RunNamedSQL("0039_plans", state_operations=[])]
