"""Runs ``sql/0023_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0022_stopping_workers")]

    operations = [RunNamedSQL("0023_plans", state_operations=[])]
