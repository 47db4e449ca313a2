"""Runs ``sql/0035_mail_index.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._indexes import BuildIndex


class Migration(migrations.Migration):
    atomic = False

    dependencies = [("django_pgjobs", "0034_parent_names")]

    operations = [BuildIndex("0035_mail_index", index="jobs_active_mail")]
