"""The nodes of a run: chooses them, reaches them over ssh, and prepares them."""
