"""Runs ``sql/0040_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0039_plans")]

    operations = [RunNamedSQL("0040_plans", state_operations=[])]
