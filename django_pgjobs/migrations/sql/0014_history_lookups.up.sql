-- 0014_history_lookups: find finished jobs by id without planning and locking every partition.
--
-- Only adds. The functions are STABLE, so they read in the snapshot of the statement that calls them.
-- See docs/internals/history.md.

-- The ids that each past partition of jobs_completed had when maintenance measured it. Only a hint.
CREATE TABLE pgjobs_id_ranges (
    part         integer      NOT NULL,
    starts_at    timestamptz  NOT NULL,
    ends_at      timestamptz  NOT NULL,
    measured_at  timestamptz  NOT NULL,
    -- Null if this part of the partition has no jobs.
    first_id     bigint,
    last_id      bigint,

    CONSTRAINT pgjobs_id_ranges_pkey PRIMARY KEY (part, starts_at)
);

CREATE INDEX pgjobs_id_ranges_ids ON pgjobs_id_ranges USING gist (numrange(first_id, last_id, '[]'))
    WHERE first_id IS NOT NULL;

-- The periods that one pass of a search reads. Those of the last pass cover all time, so a wrong clock
-- or a wrong hint only makes the search slower.
CREATE FUNCTION pgjobs_periods_to_search(ids bigint[], pass text)
RETURNS TABLE (since timestamptz, until timestamptz) LANGUAGE plpgsql STABLE AS $$
DECLARE
    today timestamptz := date_trunc('day', statement_timestamp(), 'UTC');
BEGIN
    IF pass = 'today' THEN
        RETURN QUERY SELECT today, today + interval '24 hours';
    ELSIF pass = 'hints' AND has_table_privilege('pgjobs_id_ranges', 'SELECT') THEN
        RETURN QUERY SELECT DISTINCT starts_at, ends_at
        FROM unnest(ids) AS id
        JOIN pgjobs_id_ranges ON first_id IS NOT NULL AND numrange(first_id, last_id, '[]') @> id::numeric
        ORDER BY starts_at;
    ELSIF pass = 'everything' THEN
        RETURN QUERY SELECT bound, lead(bound, 1, 'infinity') OVER (ORDER BY bound)
        FROM (
            SELECT today - days * interval '24 hours'
            FROM generate_series(1, (SELECT count(*) FROM pg_inherits WHERE inhparent = 'jobs_completed'::regclass), 30) AS days
            UNION ALL
            SELECT '-infinity'
        ) AS bounds (bound)
        ORDER BY bound DESC;
    END IF;
END
$$;

-- The finished jobs among some ids, with the columns that every role may read.
-- It overrides the generic plans of a worker's session, which would lock every partition.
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

-- The whole rows of those jobs.
CREATE FUNCTION pgjobs_read_finished(ids bigint[]) RETURNS SETOF jobs_completed LANGUAGE plpgsql STABLE ROWS 10 AS $$
DECLARE
    day record;
BEGIN
    FOR day IN
        SELECT array_agg(id) AS ids, min(completed_at) AS since, max(completed_at) AS until
        FROM pgjobs_find_finished(ids)
        GROUP BY date_trunc('day', completed_at, 'UTC')
    LOOP
        RETURN QUERY EXECUTE 'SELECT * FROM jobs_completed WHERE id = ANY ($1)
            AND (completed_at BETWEEN $2 AND $3 OR completed_at = ''infinity'')' USING day.ids, day.since, day.until;
    END LOOP;
END
$$;

-- The finished members of a batch. Nothing tells when all have been found, so this reads every partition.
-- As a function, it is planned only if the calling statement has a batch to read.
CREATE FUNCTION pgjobs_read_members(batch bigint, with_successes boolean) RETURNS SETOF jobs_completed
LANGUAGE plpgsql STABLE STRICT ROWS 10 SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY SELECT * FROM jobs_completed WHERE batch_id = batch AND (with_successes OR status > 'completed');
END
$$;
