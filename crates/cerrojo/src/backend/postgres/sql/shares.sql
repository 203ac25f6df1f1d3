SELECT coalesce(pg_catalog.has_function_privilege(pg_catalog.to_regproc('"cerrojo"."lock_sharing"')::oid, 'EXECUTE'), false) AS has_shares
