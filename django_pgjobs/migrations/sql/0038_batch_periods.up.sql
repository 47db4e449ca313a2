-- 0038_batch_periods: find a batch's members, and a job's last attempt, without reading the whole history.
--
-- Locks: SHARE ROW EXCLUSIVE on jobs_completed and its partitions, and ACCESS EXCLUSIVE on job_batches, for milliseconds.

-- Trigger: marks a batch whose member enters the history at a time before the batch's, as after a clock was set back.
--
-- As a trigger it also covers older releases, moves between shards and manual edits.
CREATE FUNCTION pgjobs_member_ended() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- pg_restore has an empty search path. It restores the mark with the batch.
    IF to_regclass('job_batches') IS NULL THEN
        RETURN NULL;
    END IF;
    IF (SELECT is_chronological AND NEW.completed_at < (job_batches.created_at - interval '1 hour') FROM job_batches WHERE id = NEW.batch_id) THEN
        UPDATE job_batches SET is_chronological = false WHERE id = NEW.batch_id;
    END IF;
    RETURN NULL;
END
$$;

CREATE TRIGGER jobs_completed_member_ended AFTER INSERT OR UPDATE OF completed_at, batch_id ON jobs_completed
    FOR EACH ROW WHEN (NEW.batch_id <> NEW.id) EXECUTE FUNCTION pgjobs_member_ended();

-- Existing batches keep null, because the trigger has not seen their members.
ALTER TABLE job_batches ADD COLUMN is_chronological boolean;
ALTER TABLE job_batches ALTER COLUMN is_chronological SET DEFAULT true;

-- The latest recorded attempt in a generation of a job, other than a plain requeue.
--
-- No attempt is later than that of `last_claim`, so if the past day has that one, no other partition is read.
CREATE FUNCTION pgjobs_last_ending(job bigint, job_generation integer, last_claim integer) RETURNS SETOF job_attempts
LANGUAGE plpgsql STABLE ROWS 1 SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    latest job_attempts;
BEGIN
    -- EXECUTE plans with the values, so it prunes partitions before it locks them.
    EXECUTE 'SELECT * FROM job_attempts WHERE job_id = $1 AND claim = $2 AND finished_at BETWEEN $3 AND $4'
        INTO latest USING job, last_claim, statement_timestamp() - interval '24 hours', clock_timestamp();
    IF (latest.generation = job_generation AND (latest.outcome <> 'released' OR latest.error_class IS NOT NULL)) THEN
        RETURN NEXT latest;
    ELSE
        RETURN QUERY SELECT * FROM job_attempts
        WHERE job_id = job AND (job_attempts.generation = job_generation AND (job_attempts.outcome <> 'released' OR job_attempts.error_class IS NOT NULL))
        ORDER BY claim DESC
        LIMIT 1;
    END IF;
END
$$;

-- A role that may finish jobs still may.
DO $$
DECLARE
    role_name text;
BEGIN
    FOR role_name IN
        SELECT coalesce(nullif(given.grantee, 0)::regrole::text, 'PUBLIC')
        FROM pg_class
        CROSS JOIN aclexplode(pg_class.relacl) AS given
        WHERE pg_class.oid = 'jobs_completed'::regclass AND given.privilege_type = 'INSERT' AND given.grantee <> relowner
    LOOP
        EXECUTE 'GRANT SELECT (id, created_at, is_chronological), UPDATE (is_chronological) ON job_batches TO ' || role_name;
        EXECUTE 'GRANT EXECUTE ON FUNCTION pgjobs_last_ending TO ' || role_name;
    END LOOP;
END
$$;
