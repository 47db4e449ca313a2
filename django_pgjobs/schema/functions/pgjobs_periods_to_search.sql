-- The periods that one pass of a search in the history reads.
--
-- Those of 'everything' cover all time, so a wrong clock or a wrong hint only makes the search slower. For 'members', the
-- ids are those of batches. A batch has a period only if all its finished members are certain to be in it.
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
    ELSIF pass = 'members' AND has_column_privilege('job_batches', 'is_chronological', 'SELECT') THEN
        RETURN QUERY SELECT @earliest_end(job_batches), 'infinity'::timestamptz
        FROM job_batches
        WHERE id = ANY (ids) AND is_chronological;
    END IF;
END
$$;
