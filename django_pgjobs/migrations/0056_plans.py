"""Runs ``sql/0056_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0055_stand_in")]

    operations = [RunNamedSQL("0056_plans", state_operations=[])]
