"""Runs ``sql/0038_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0037_tenant_keys")]

    operations = [RunNamedSQL("0038_plans", state_operations=[])]
