"""Reads text files from any editor: with a byte order mark, in UTF-16, with the line ends of any system."""

from __future__ import annotations

import codecs
from pathlib import Path


def read(path: Path) -> str:
    """The file's text, with lines that end with a line feed; raises OSError, or ValueError if it is not text."""
    content = path.read_bytes()
    is_utf_16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = content.decode("utf-16" if is_utf_16 else "utf-8-sig")
    return text.replace("\r\n", "\n").replace("\r", "\n")
