"""Runs ``sql/0031_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0030_plans")]

    operations = [RunNamedSQL("0031_plans", state_operations=[])]
