-- count_failed_jobs: count the distinct jobs behind the recent failed attempts of each fingerprint.
--
-- fingerprints  text[]    of the error groups
-- within        interval  attempts that ended in this time until now
-- job_name      text      only of jobs of this name; null for all
-- tenants       bigint[]  only of these tenants; null for all
-- most          int       of each group, only this many of the newest attempts are read
--
-- Separate from read_error_groups: it costs a sort, and the admin does not show the number.
--
-- Returns the number of jobs for each fingerprint, in the order of `fingerprints`.
-- Index   job_attempts_fingerprint, in every partition
SELECT counted.jobs
FROM unnest(%(fingerprints)s::text[]) WITH ORDINALITY AS wanted (fingerprint, position)
CROSS JOIN LATERAL (
    SELECT count(DISTINCT latest.job_id) AS jobs
    FROM (
        SELECT job_attempts.job_id
        FROM job_attempts
        WHERE job_attempts.fingerprint = wanted.fingerprint
            AND job_attempts.finished_at > time_ago(%(within)s::interval)
            AND (%(job_name)s::text IS NULL OR job_attempts.job_name = %(job_name)s::text)
            AND (%(tenants)s::bigint[] IS NULL OR job_attempts.tenant_id = ANY (%(tenants)s::bigint[]))
        ORDER BY job_attempts.finished_at DESC
        LIMIT (SELECT %(most)s::integer)
    ) AS latest
) AS counted
ORDER BY wanted.position
