-- check_breakers: look up the keyed circuit breakers of jobs that were claimed just now.
--
-- ids       bigint[]
-- breakers  text[]    of the same length, as the next: the breaker of each job, with its key
-- declared  text[]    the same without the key
--
-- A key has a row only after a failure: see watch_breakers. The declared breaker is not closed only if an
-- operator has opened it, for all keys.
--
-- Returns for each job of which either is true `id`; `is_watched`: its key has a row; `is_held`: it may not
-- begin, because that is not closed and the job is no probe; and `is_probing_all`: it is a probe of the
-- declared breaker.
-- Index   jobs_active_pkey
SELECT given.id,
    keyed.name IS NOT NULL AS is_watched,
    coalesce(keyed.state <> 'closed', false)
        -- Not by EXISTS, for which the planner may read the whole table once.
        AND NOT coalesce(
            (SELECT jobs_active.is_probe FROM jobs_active WHERE jobs_active.id = given.id),
            false
        ) AS is_held,
    parent.name IS NOT NULL AS is_probing_all
FROM unnest(%(ids)s::bigint[], %(breakers)s::text[], %(declared)s::text[]) AS given (id, breaker, declared)
LEFT JOIN breakers AS keyed ON keyed.name = given.breaker
LEFT JOIN breakers AS parent ON parent.name = given.declared
    AND parent.state = 'half_open'
WHERE keyed.name IS NOT NULL
    OR parent.name IS NOT NULL
