-- Whether lock_outdated may still copy a debounced job's arguments to an earlier job with its key.
--
-- A job that another worker has claimed within the last minute may yet be blocked, and then gets them too.
-- As a function, it costs nothing unless a debounced job with a secret completes.
CREATE FUNCTION pgjobs_owes_arguments(later_id bigint, key_gate text, claimed_by text, claimed_at timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_places AS own
        JOIN job_places AS earlier ON earlier.gate = own.gate AND earlier.place < own.place
        WHERE own.gate = key_gate
            AND own.job_id = later_id
            AND (
                SELECT other.started_at IS NULL
                    OR other.started_at = other.locked_at
                        AND other.locked_at > statement_timestamp() - interval '1 minute'
                        AND NOT (other.locked_by = claimed_by AND other.locked_at <= claimed_at) IS TRUE
                FROM jobs_active AS other
                WHERE other.id = earlier.job_id
            )
    );
END
$$;
