-- read_chord_parts: read the results of a chord's members.
--
-- group_id  text  the id of the chord's header
--
-- Returns `task_id` and `result` of each, in the order of the header.
-- Index   the primary key
SELECT part.task_id,
    part.result
FROM pgjobs_celery_chord_parts AS part
WHERE part.group_id = %(group_id)s::text
    AND NOT part.is_addition
ORDER BY part.position, part.task_id
