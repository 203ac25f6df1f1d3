-- Later additions to schema 1, for machines that are suspended: for how long this one had been when the times in the tables were right, in nanoseconds.
ALTER TABLE store ADD COLUMN suspended INTEGER;
