"""The descriptions and files of stores that are not batchkv."""
