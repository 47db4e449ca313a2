-- delete_chord: delete a chord, with the results of its members. The caller has locked the chord.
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
