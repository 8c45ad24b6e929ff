"""The started programs: their output, their logs and their end."""
