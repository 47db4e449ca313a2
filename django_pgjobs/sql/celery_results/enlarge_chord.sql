-- enlarge_chord: make a chord wait for one more member.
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
