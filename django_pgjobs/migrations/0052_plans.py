"""Runs ``sql/0052_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0051_plans")]

    operations = [RunNamedSQL("0052_plans", state_operations=[])]
