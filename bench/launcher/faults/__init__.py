"""`--event`: kills, pauses, cut links and changes of members, and their effect on a run."""
