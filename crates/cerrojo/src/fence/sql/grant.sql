-- The rights of a role that passes fences. Only their owner may adopt another store.
GRANT USAGE ON SCHEMA "cerrojo" TO "a_role";
GRANT EXECUTE ON FUNCTION "cerrojo"."fence_admit", "cerrojo"."fence_admit_read" TO "a_role";
