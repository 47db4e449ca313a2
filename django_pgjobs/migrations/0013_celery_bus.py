"""Runs ``sql/0013_celery_bus.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="CeleryBusMessage",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "exchange", "transaction_id", "position", serialize=False
                ),
            ),
            ("exchange", models.TextField()),
            ("transaction_id", models.BigIntegerField()),
            ("position", models.IntegerField()),
            ("routing_key", models.TextField()),
            ("sender", models.TextField()),
            ("sent_at", models.DateTimeField()),
            ("payload", models.TextField()),
        ],
        options={"db_table": "pgjobs_celery_bus", "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0012_step_failures")]

    operations = [RunNamedSQL("0013_celery_bus", state_operations=STATE_OPERATIONS)]
