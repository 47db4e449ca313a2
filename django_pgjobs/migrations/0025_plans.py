"""Runs ``sql/0025_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0024_edit_triggers")]

    operations = [RunNamedSQL("0025_plans", state_operations=[])]
