"""`compare`: two commits, settings, stores or saved results."""
