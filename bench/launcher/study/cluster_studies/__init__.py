"""`replication-cost` and `idle`: the cost of a cluster, with and without load."""
