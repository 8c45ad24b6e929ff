"""batchkv's own programs: builds them, and asks them about their flags."""
