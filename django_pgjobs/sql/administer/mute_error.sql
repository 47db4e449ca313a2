-- mute_error: mute a kind of error, and record how many dead jobs it has caused so far.
--
-- fingerprint  text      identifies the kind of error
-- muted_by     text      the name of the user who mutes it
-- release      text      the current version of the code, or empty
-- within       interval  only count jobs that died this recently
--
-- Returns nothing.
-- Locks   the row of muted_errors, until commit.
-- Index   jobs_completed_fingerprint
INSERT INTO muted_errors (
    fingerprint,
    muted_at,
    muted_by,
    release,
    jobs
)
SELECT %(fingerprint)s::text,
    clock_timestamp(),
    %(muted_by)s::text,
    %(release)s::text,
    count(*)
FROM (
    SELECT
    FROM jobs_completed
    WHERE jobs_completed.fingerprint = %(fingerprint)s::text
        AND jobs_completed.status = 'dead'
        AND jobs_completed.completed_at > statement_timestamp() - %(within)s::interval
    LIMIT 10000
) AS dead
ON CONFLICT (fingerprint) DO UPDATE
SET muted_at = excluded.muted_at,
    muted_by = excluded.muted_by,
    release = excluded.release,
    jobs = excluded.jobs
