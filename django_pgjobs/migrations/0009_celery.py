"""Runs ``sql/0009_celery.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="CeleryResult",
        fields=[
            ("key", models.TextField(primary_key=True, serialize=False)),
            ("is_success", models.BooleanField()),
            ("result", models.BinaryField()),
            ("expires_at", models.DateTimeField(null=True)),
        ],
        options={"db_table": "pgjobs_celery_results", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="CeleryChord",
        fields=[
            ("group_id", models.TextField(primary_key=True, serialize=False)),
            ("size", models.IntegerField(null=True)),
            ("returned", models.IntegerField()),
            ("expires_at", models.DateTimeField(null=True)),
        ],
        options={"db_table": "pgjobs_celery_chords", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="CeleryChordPart",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "group_id",
                    "is_addition",
                    "task_id",
                    blank=True,
                    editable=False,
                    primary_key=True,
                    serialize=False,
                ),
            ),
            ("group_id", models.TextField()),
            ("task_id", models.TextField()),
            ("is_addition", models.BooleanField()),
            ("position", models.IntegerField(null=True)),
            ("is_success", models.BooleanField()),
            ("result", models.BinaryField()),
        ],
        options={"db_table": "pgjobs_celery_chord_parts", "default_permissions": ()},
    ),
    migrations.CreateModel(
        name="CeleryRevocation",
        fields=[
            ("key", models.TextField(primary_key=True, serialize=False)),
            ("revoked_at", models.DateTimeField()),
        ],
        options={"db_table": "pgjobs_celery_revocations", "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0008_alerts")]

    operations = [RunNamedSQL("0009_celery", state_operations=STATE_OPERATIONS)]
