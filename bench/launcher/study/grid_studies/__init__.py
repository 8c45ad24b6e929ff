"""`sweep`, and the named studies whose runs are the points of a grid. Begin with `grid`."""
