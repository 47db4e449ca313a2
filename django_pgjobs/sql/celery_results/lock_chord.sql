-- lock_chord: create or lock the row of a chord, postpone its expiry, and optionally set its size.
--
-- group_id  text      the id of the chord's header
-- size      int       the number of members; null leaves it as it is
-- kept      interval  how long it is kept from now; null for ever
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
