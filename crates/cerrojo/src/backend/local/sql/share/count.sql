SELECT count(*) FROM share
