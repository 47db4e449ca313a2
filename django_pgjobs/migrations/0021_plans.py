"""Runs ``sql/0021_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0020_output")]

    operations = [RunNamedSQL("0021_plans", state_operations=[])]
