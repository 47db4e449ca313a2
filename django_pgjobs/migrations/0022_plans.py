"""Runs ``sql/0022_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0021_end_reasons")]

    operations = [RunNamedSQL("0022_plans", state_operations=[])]
