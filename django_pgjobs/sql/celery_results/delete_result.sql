-- delete_result: forget the result of a task or a group.
--
-- key  text  Celery's key of the task or group
--
-- Returns nothing.
-- Locks   the row, until commit.
DELETE FROM pgjobs_celery_results AS stored
WHERE stored.key = %(key)s::text
