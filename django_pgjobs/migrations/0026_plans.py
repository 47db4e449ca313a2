"""Runs ``sql/0026_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0025_limit_turns")]

    operations = [RunNamedSQL("0026_plans", state_operations=[])]
