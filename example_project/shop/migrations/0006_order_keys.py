"""An order has the key of its form. An import counts rows, and knows whether it was reported."""

from __future__ import annotations

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = (("shop", "0005_import_parts"),)

    operations = (
        migrations.AddField(
            "order", "key", models.UUIDField(editable=False, null=True, unique=True)
        ),
        migrations.AddField(
            "import", "is_reported", models.BooleanField(default=False, editable=False)
        ),
        migrations.RenameField("importpart", "first_line", "first_row"),
        migrations.RenameField("importpart", "last_line", "last_row"),
    )
