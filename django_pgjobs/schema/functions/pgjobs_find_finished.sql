-- The finished jobs among some ids, with the columns that every role may read.
--
-- It is STABLE, so it reads in the caller's snapshot. It overrides the generic plans of a worker's session, which would
-- lock every partition. See docs/internals/history.md.
CREATE FUNCTION pgjobs_find_finished(ids bigint[])
RETURNS TABLE (id bigint, tenant_id bigint, completed_at timestamptz, status job_status, fingerprint text)
LANGUAGE plpgsql STABLE ROWS 10 SET enable_seqscan = off SET jit = off SET plan_cache_mode = auto AS $$
DECLARE
    missing bigint[] := ARRAY(SELECT unnest(ids) EXCEPT SELECT job.id FROM jobs_active AS job WHERE job.id = ANY (ids));
    seen bigint[];
    pass text;
    period record;
BEGIN
    FOREACH pass IN ARRAY ARRAY['today', 'hints', 'everything'] LOOP
        EXIT WHEN missing = '{}';
        FOR period IN SELECT since, until FROM pgjobs_periods_to_search(missing, pass) LOOP
            BEGIN
                seen := '{}';
                -- EXECUTE plans with the values, so it prunes partitions before it locks them. 'infinity' keeps
                -- the DEFAULT partition, where this snapshot sees the rows that have since been moved out of it.
                FOR id, tenant_id, completed_at, status, fingerprint IN
                    EXECUTE 'SELECT id, tenant_id, completed_at, status, fingerprint FROM jobs_completed WHERE id = ANY ($1)
                        AND (completed_at >= $2 AND completed_at < $3 OR $4 AND completed_at = ''infinity'')'
                    USING missing, period.since, period.until, pass = 'everything'
                LOOP
                    seen := seen || id;
                    RETURN NEXT;
                END LOOP;
                IF NOT FOUND THEN
                    RAISE no_data_found;
                END IF;
            EXCEPTION WHEN no_data_found THEN
                -- The rollback of this block has released the locks on the period's partitions.
                CONTINUE;
            END;
            missing := ARRAY(SELECT unnest(missing) EXCEPT SELECT unnest(seen));
            EXIT WHEN missing = '{}';
        END LOOP;
    END LOOP;
END
$$;
