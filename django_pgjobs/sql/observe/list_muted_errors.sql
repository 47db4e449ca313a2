-- list_muted_errors: list the error groups that were muted in this release.
--
-- release  text  the current release, or empty
--
-- Returns `fingerprint` and `jobs`, the number that had died with it in the day before it was muted.
SELECT muted_errors.fingerprint,
    muted_errors.jobs
FROM muted_errors
WHERE muted_errors.release = %(release)s::text
