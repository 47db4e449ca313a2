-- Trigger: a declaration that replaces another has no tenant_by until its writer sets one, which 0.14.4 never does.
CREATE FUNCTION pgjobs_declaration_replaced() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.tenant_by := NULL;
    RETURN NEW;
END
$$;
