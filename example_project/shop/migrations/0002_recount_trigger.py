"""A trigger that enqueues a recount when any program deletes an order line."""

from __future__ import annotations

from django.db import migrations

FUNCTION = """
CREATE FUNCTION shop_recount() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pgjobs_enqueue(
        'example_project.shop.jobs.count_sold',
        jsonb_build_object('product_ids', ARRAY[OLD.product_id])
    );
    RETURN NULL;
END
$$
"""

TRIGGER = """
CREATE TRIGGER shop_recount AFTER DELETE ON shop_orderline
FOR EACH ROW EXECUTE FUNCTION shop_recount()
"""


class Migration(migrations.Migration):
    dependencies = (("shop", "0001_initial"), ("django_pgjobs", "0001_initial"))

    operations = (migrations.RunSQL([FUNCTION, TRIGGER], "DROP FUNCTION shop_recount CASCADE"),)
