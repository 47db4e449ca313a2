-- declare_hooks: write which job runs when another one has failed for good, as the code declares it.
--
-- job_names     text[]      every job of the code, ascending, so that two workers do not deadlock
-- hook_names    text[]      of the same length, as all that follow; null for none
-- arguments     text[]      the names of those that the hook takes, with commas; null for any
-- queues        text[]      of the hook
-- priorities    smallint[]  likewise
-- max_attempts  int[]       likewise
-- versions      smallint[]  likewise, of its arguments
--
-- Rows that say the same are not written.
--
-- Returns nothing.
-- Locks   the rows of job_hooks that change, waiting, until commit.
WITH given AS MATERIALIZED (
    SELECT declared.job_name,
        declared.hook_name,
        string_to_array(declared.arguments, ',') AS arguments,
        declared.queue_name,
        declared.priority,
        declared.max_attempts,
        declared.version
    FROM unnest(
        %(job_names)s::text[],
        %(hook_names)s::text[],
        %(arguments)s::text[],
        %(queues)s::text[],
        %(priorities)s::smallint[],
        %(max_attempts)s::integer[],
        %(versions)s::smallint[]
    ) AS declared (job_name, hook_name, arguments, queue_name, priority, max_attempts, version)
),
removed AS (
    DELETE FROM job_hooks
    USING given
    WHERE job_hooks.job_name = given.job_name
        AND given.hook_name IS NULL
)
INSERT INTO job_hooks AS known (job_name, hook_name, arguments, queue_name, priority, max_attempts, version)
SELECT given.job_name,
    given.hook_name,
    given.arguments,
    given.queue_name,
    given.priority,
    given.max_attempts,
    given.version
FROM given
WHERE given.hook_name IS NOT NULL
ORDER BY given.job_name
ON CONFLICT (job_name) DO UPDATE
SET hook_name = excluded.hook_name,
    arguments = excluded.arguments,
    queue_name = excluded.queue_name,
    priority = excluded.priority,
    max_attempts = excluded.max_attempts,
    version = excluded.version
WHERE (known.hook_name, known.arguments, known.queue_name, known.priority, known.max_attempts, known.version)
    IS DISTINCT FROM (excluded.hook_name, excluded.arguments, excluded.queue_name, excluded.priority, excluded.max_attempts, excluded.version)
