-- The reservations of permits that are in effect.
--
-- The planner inlines it.
CREATE FUNCTION pgjobs_reserved(asked_at timestamptz)
RETURNS TABLE (job_id bigint, waits_for text, gate text, cost bigint)
LANGUAGE sql STABLE AS $$
    SELECT reservation.job_id, reservation.waits_for, reserved.key, reserved.value::bigint
    FROM pgjobs_reservations AS reservation
    CROSS JOIN jsonb_each_text(reservation.costs) AS reserved
    WHERE reservation.expires_at > asked_at
        -- Ignore a stored reservation of a wider limit, or two jobs could wait for each other.
        AND NOT @is_wider_limit(reserved.key, reservation.waits_for)
        AND (SELECT id FROM jobs_active WHERE id = reservation.job_id) IS NOT NULL
$$;
