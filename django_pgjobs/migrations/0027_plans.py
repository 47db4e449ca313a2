"""Runs ``sql/0027_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0026_sealed_output")]

    operations = [RunNamedSQL("0027_plans", state_operations=[])]
