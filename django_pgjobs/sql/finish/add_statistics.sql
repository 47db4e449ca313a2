-- add_statistics: append what a process has measured since its last write.
--
-- kinds         text[]    see job_statistics
-- queues        text[]    all arrays have the same length
-- job_names     text[]
-- bounds        float8[]
-- counts        bigint[]
-- microseconds  bigint[]
--
-- Rows are only inserted, so writers never wait for each other.
--
-- Returns nothing.
INSERT INTO job_statistics (kind, queue_name, job_name, bound, count, microseconds)
SELECT given.kind,
    given.queue_name,
    given.job_name,
    given.bound,
    given.count,
    given.microseconds
FROM unnest(
    %(kinds)s::text[],
    %(queues)s::text[],
    %(job_names)s::text[],
    %(bounds)s::float8[],
    %(counts)s::bigint[],
    %(microseconds)s::bigint[]
) AS given (kind, queue_name, job_name, bound, count, microseconds)
