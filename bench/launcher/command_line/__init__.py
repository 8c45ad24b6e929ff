"""The flags of run-cluster.sh, from words to a Config."""
