GRANT EXECUTE ON FUNCTION "cerrojo"."fence_check" TO "a_role";
