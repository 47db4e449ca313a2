-- prune_chords: delete up to `limit` expired chords, with the results of their members.
--
-- limit  int  at least 1
--
-- Returns `group_id` of each.
-- Locks   the chords' rows, SKIP LOCKED, until commit. They protect the rows of the members.
WITH expired AS MATERIALIZED (
    SELECT chord.group_id
    FROM pgjobs_celery_chords AS chord
    WHERE chord.expires_at <= statement_timestamp()
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
),
parts AS (
    DELETE FROM pgjobs_celery_chord_parts AS part
    WHERE part.group_id = ANY (ARRAY(SELECT expired.group_id FROM expired))
)
DELETE FROM pgjobs_celery_chords AS chord
WHERE chord.group_id = ANY (ARRAY(SELECT expired.group_id FROM expired))
RETURNING chord.group_id
