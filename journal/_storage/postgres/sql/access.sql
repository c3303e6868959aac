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

-- All other routines run with the privileges of their caller.
REVOKE ALL ON FUNCTION
    :schema.enqueue_v6, :schema.send_v6, :schema.answer_queries, :schema.barrier, :schema.apply_batch,
    :schema.apply_action
FROM PUBLIC;

-- In a migration, the privileges of the old routines show which roles need the new ones.
DO $$
DECLARE
    statement text;
BEGIN
    FOR statement IN
        SELECT format(
            'GRANT EXECUTE ON FUNCTION :schema.%I TO %s%s',
            new, coalesce(quote_ident(rolname), 'PUBLIC'), CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
                (':schema.barrier()', 'answer_queries'),
                (':schema.apply_action(text, jsonb)', 'apply_batch'),
                (':schema.enqueue_v5(text, bytea)', 'enqueue_v6'),
                (':schema.send_v5(text, bytea)', 'send_v6')
            ) AS routines (old, new)
            JOIN pg_proc ON pg_proc.oid = to_regprocedure(old)
            CROSS JOIN aclexplode(proacl)
            LEFT JOIN pg_roles ON pg_roles.oid = grantee
    LOOP
        EXECUTE statement;
    END LOOP;
    IF to_regprocedure(':schema.enqueue_v5(text, bytea)') IS NOT NULL THEN
        DROP FUNCTION :schema.enqueue_v5(text, bytea), :schema.send_v5(text, bytea);
    END IF;
END $$;
