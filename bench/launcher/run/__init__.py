"""The steps of one run, in their order. They are the same for every deployment."""
