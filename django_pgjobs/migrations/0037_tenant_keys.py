"""Runs ``sql/0037_tenant_keys.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0036_limit_overrides")]

    operations = [RunNamedSQL("0037_tenant_keys", state_operations=[])]
