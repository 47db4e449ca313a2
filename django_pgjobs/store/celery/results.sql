-- celery_results/read_results: read the results that have not expired.
--
-- keys  text[]  Celery's keys of tasks or groups
--
-- Returns `key` and `result` of each that exists.
-- Index   the primary key
SELECT stored.key,
    stored.result
FROM pgjobs_celery_results AS stored
WHERE stored.key = ANY (%(keys)s::text[])
    AND coalesce(stored.expires_at > statement_timestamp(), TRUE)


-- celery_results/save_result: store the state of a task, unless it has already succeeded, or store a group.
--
-- key         text      Celery's key of the task or group
-- is_success  boolean   whether it is a task's success
-- result      bytea     as Celery encodes it
-- kept        interval  how long it is kept; null for no expiry
--
-- Returns nothing.
-- Locks   the row, until commit.
INSERT INTO pgjobs_celery_results AS stored (
    key,
    is_success,
    result,
    expires_at
)
VALUES (
    %(key)s::text,
    %(is_success)s::boolean,
    %(result)s::bytea,
    statement_timestamp() + %(kept)s::interval
)
ON CONFLICT (key) DO UPDATE
SET is_success = excluded.is_success,
    result = excluded.result,
    expires_at = excluded.expires_at
WHERE NOT stored.is_success
    OR stored.expires_at <= statement_timestamp()


-- celery_results/delete_result: forget the result of a task or a group.
--
-- key  text  Celery's key of the task or group
--
-- Returns nothing.
-- Locks   the row, until commit.
DELETE FROM pgjobs_celery_results AS stored
WHERE stored.key = %(key)s::text


-- celery_results/prune_results: delete up to `limit` expired results.
--
-- limit  int  at least 1
--
-- Returns `key` of each.
-- Locks   the rows, SKIP LOCKED, until commit.
-- Index   pgjobs_celery_results_expiry
WITH expired AS MATERIALIZED (
    SELECT stored.key
    FROM pgjobs_celery_results AS stored
    WHERE stored.expires_at <= statement_timestamp()
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM pgjobs_celery_results AS stored
WHERE stored.key = ANY (ARRAY(SELECT expired.key FROM expired))
RETURNING stored.key


-- celery_results/lock_chord: create or lock the row of a chord, postpone its expiry, and optionally set its size.
--
-- group_id  text      the id of the chord's header
-- size      int       the number of members; null leaves it as it is
-- kept      interval  how long it is kept from now; null for no expiry
--
-- Returns nothing.
-- Locks   the row, until commit.
INSERT INTO pgjobs_celery_chords AS chord (
    group_id,
    size,
    expires_at
)
VALUES (
    %(group_id)s::text,
    %(size)s::integer,
    statement_timestamp() + %(kept)s::interval
)
ON CONFLICT (group_id) DO UPDATE
SET size = coalesce(excluded.size, chord.size),
    expires_at = excluded.expires_at


-- celery_results/count_chord_part: store the result of a member, and count it once. The caller has locked the chord.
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


-- celery_results/enlarge_chord: make a chord wait for one more member.
--
-- group_id  text  the id of the chord's header
-- task_id   text  the new member
--
-- Returns nothing.
-- Locks   only a row of its own, so that the caller's transaction doesn't block other members.
INSERT INTO pgjobs_celery_chord_parts (
    group_id,
    task_id,
    is_addition,
    is_success,
    result
)
VALUES (
    %(group_id)s::text,
    %(task_id)s::text,
    TRUE,
    FALSE,
    ''
)
ON CONFLICT DO NOTHING


-- celery_results/read_chord_parts: read the results of a chord's members.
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


-- celery_results/delete_chord: delete a chord, with the results of its members. The caller has locked the chord.
--
-- group_id  text  the id of the chord's header
--
-- Returns nothing.
-- Index   the primary keys
WITH parts AS (
    DELETE FROM pgjobs_celery_chord_parts AS part
    WHERE part.group_id = %(group_id)s::text
)
DELETE FROM pgjobs_celery_chords AS chord
WHERE chord.group_id = %(group_id)s::text


-- celery_results/prune_chords: delete up to `limit` expired chords, with the results of their members.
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
