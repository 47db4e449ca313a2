"""Runs ``sql/0055_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0054_defaults")]

    operations = [RunNamedSQL("0055_plans", state_operations=[])]
