"""`stores`: batchkv beside the other installed stores."""
