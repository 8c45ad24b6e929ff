"""`knee`: the highest rate within a latency limit."""
