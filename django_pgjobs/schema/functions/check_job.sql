-- Checks the rules for a row of `jobs_active`.
--
-- PostgreSQL parses a table's CHECK constraints again for each statement that writes a row, but a function only once
-- per session. That saves nearly a tenth of a single enqueue. This error also keeps the row, with the job's arguments,
-- out of the server's log.
CREATE FUNCTION check_job(
    status            job_status,
    parts_of_lease    integer,
    attempt           integer,
    max_attempts      integer,
    claims            integer,
    generation        integer,
    priority_worth    bigint,
    cancel_requested  boolean,
    progress          jsonb,
    held_by           text,
    job_name          text,
    queue_name        text,
    idempotency_key   text,
    group_key         text
)
RETURNS boolean
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    broken text := CASE
        -- A final row belongs to jobs_completed.
        WHEN status >= 'completed' THEN 'jobs_active_status'
        -- A lease if and only if running.
        WHEN parts_of_lease <> CASE WHEN status = 'running' THEN 4 ELSE 0 END THEN 'jobs_active_lease'
        WHEN max_attempts NOT BETWEEN 1 AND 10000 THEN 'jobs_active_max_attempts'
        -- A row that is not running has an attempt left, so a claim can always count one and no single row
        -- can fail a whole batch.
        WHEN attempt NOT BETWEEN 0 AND max_attempts - (status <> 'running')::integer THEN 'jobs_active_attempt'
        WHEN claims < attempt OR generation < 0 THEN 'jobs_active_claims'
        WHEN priority_worth NOT BETWEEN 1 AND 70368744177664 THEN 'jobs_active_priority_worth'
        WHEN cancel_requested AND status <> 'running' THEN 'jobs_active_cancel'
        WHEN progress IS NOT NULL AND status <> 'running' THEN 'jobs_active_progress'
        WHEN held_by IS NOT NULL AND status <> 'blocked' THEN 'jobs_active_held'
        WHEN octet_length(job_name) NOT BETWEEN 1 AND 255
            OR octet_length(queue_name) NOT BETWEEN 1 AND 63
            OR idempotency_key IS NOT NULL AND octet_length(idempotency_key) NOT BETWEEN 1 AND 255
            OR group_key IS NOT NULL AND octet_length(group_key) NOT BETWEEN 1 AND 255 THEN 'jobs_active_names'
    END;
BEGIN
    IF broken IS NULL THEN
        RETURN true;
    END IF;
    RAISE check_violation USING
        MESSAGE = format('new row for relation "jobs_active" violates check constraint "%s"', broken),
        TABLE = 'jobs_active',
        CONSTRAINT = broken;
END
$$;
