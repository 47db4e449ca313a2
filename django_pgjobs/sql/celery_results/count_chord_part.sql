-- count_chord_part: store the result of a member, and count it once. The caller has locked the chord.
--
-- group_id    text     the id of the chord's header
-- task_id     text     the member
-- position    int      its position in the header, or null
-- is_success  boolean  a success replaces the failure of an earlier run, but not the reverse
-- result      bytea    as Celery encodes it
--
-- Returns one row with `is_complete`: whether every member has returned, and `is_repeat`: whether this
--         one had returned before.
-- Index   the primary keys
WITH stored AS (
    INSERT INTO pgjobs_celery_chord_parts AS part (
        group_id,
        task_id,
        is_addition,
        position,
        is_success,
        result
    )
    VALUES (
        %(group_id)s::text,
        %(task_id)s::text,
        FALSE,
        %(position)s::integer,
        %(is_success)s::boolean,
        %(result)s::bytea
    )
    ON CONFLICT (group_id, is_addition, task_id) DO UPDATE
    SET is_success = excluded.is_success,
        result = excluded.result
    WHERE NOT part.is_success
),
-- This doesn't see the row that the statement inserts.
earlier AS (
    SELECT count(*) AS parts
    FROM pgjobs_celery_chord_parts AS part
    WHERE part.group_id = %(group_id)s::text
        AND NOT part.is_addition
        AND part.task_id = %(task_id)s::text
)
UPDATE pgjobs_celery_chords AS chord
SET returned = chord.returned + 1 - earlier.parts
FROM earlier
WHERE chord.group_id = %(group_id)s::text
RETURNING chord.size IS NOT NULL AND chord.returned >= chord.size + (
    SELECT count(*)
    FROM pgjobs_celery_chord_parts AS part
    WHERE part.group_id = %(group_id)s::text
        AND part.is_addition
) AS is_complete,
    earlier.parts > 0 AS is_repeat
