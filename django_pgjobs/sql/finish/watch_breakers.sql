-- watch_breakers: start counting the outcomes of circuit breaker keys that have just failed.
--
-- names     text[]  the breakers with their keys, ascending, so that two sessions cannot deadlock
-- declared  text[]  one per name: the breaker as the code declares it
-- most      int     the maximum number of watched keys per breaker. Further keys are not watched until
--                   maintenance deletes others
--
-- A key that never fails has no row and costs nothing.
--
-- Returns `name` of each newly watched key.
-- Locks   the new rows, until commit.
INSERT INTO breakers (name, keyed_by, job_names, failure_ratio, minimum, period, cooldown, probes)
SELECT given.name,
    breakers.name,
    '{}',
    @breaker_options(breakers)
FROM unnest(%(names)s::text[], %(declared)s::text[]) AS given (name, declared)
JOIN breakers ON breakers.name = given.declared
WHERE (SELECT count(*) FROM breakers AS watched WHERE watched.keyed_by = given.declared) < %(most)s::integer
ORDER BY given.name
ON CONFLICT (name) DO NOTHING
RETURNING name
