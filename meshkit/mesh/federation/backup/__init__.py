"""Create and read backups of a federation."""
