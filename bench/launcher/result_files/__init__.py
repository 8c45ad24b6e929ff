"""A run's directory, and the files that the launcher adds to those of the programs."""
