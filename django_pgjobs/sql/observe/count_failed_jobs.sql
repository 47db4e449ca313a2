-- count_failed_jobs: count the distinct jobs behind the recent failed attempts of each fingerprint.
--
-- fingerprints  text[]       the error groups
-- since         timestamptz  only attempts that finished after this time
-- job_name      text         only jobs with this name; null for all
-- tenants       bigint[]     only these tenants; null for all
-- most          int          read only this many of each group's latest attempts
--
-- This is separate from read_error_groups because it needs a sort, and the admin does not show the number.
--
-- Returns the number of jobs for each fingerprint, in the order of `fingerprints`.
-- Index   job_attempts_fingerprint, in every partition
SELECT counted.jobs
FROM unnest(%(fingerprints)s::text[]) WITH ORDINALITY AS wanted (fingerprint, position)
CROSS JOIN LATERAL (
    SELECT count(DISTINCT latest.job_id) AS jobs
    FROM (
        SELECT job_attempts.job_id
        @latest_errors(wanted.fingerprint)
        LIMIT (SELECT %(most)s::integer)
    ) AS latest
) AS counted
ORDER BY wanted.position
