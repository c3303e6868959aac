-- Privileges.

-- Let a role use the journal. An enqueuer or sender can only add to the outbox. No role can change the tables directly.
CREATE OR REPLACE PROCEDURE :schema.grant_access(role name, access text) LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF access IS NULL OR access NOT IN ('reader', 'writer', 'enqueuer', 'sender') THEN
        RAISE 'access must be reader, writer, enqueuer or sender, not %', access;
    END IF;
    EXECUTE format('GRANT USAGE ON SCHEMA :schema TO %I', role);
    IF access <> 'reader' THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION :schema.enqueue_v6 TO %I', role);
    END IF;
    IF access IN ('sender', 'writer') THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION :schema.send_v6 TO %I', role);
    END IF;
    IF access IN ('enqueuer', 'sender') THEN
        RETURN;
    END IF;
    EXECUTE format('GRANT SELECT ON ALL TABLES IN SCHEMA :schema TO %I', role);
    EXECUTE format('GRANT EXECUTE ON FUNCTION :schema.answer_queries, :schema.barrier TO %I', role);
    IF access = 'writer' THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION :schema.apply_batch, :schema.apply_action TO %I', role);
    END IF;
END $$;
