"""`check`: short loads and faults that look for a store's bugs."""
