"""Runs ``sql/0053_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0052_plans")]

    operations = [RunNamedSQL("0053_plans", state_operations=[])]
