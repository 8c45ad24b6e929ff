"""The command `batchkv`. This package has no interface for other Python programs.

    __main__   the entry
    _lib/      bench/launcher/ and plots/ of the checkout, unchanged
"""
