-- handlers/list_applied_migrations: list the migrations of all apps that Django has recorded.
--
-- Returns the `app` and `name` of each.
-- Locks   nothing.
SELECT django_migrations.app,
    django_migrations.name
FROM django_migrations
