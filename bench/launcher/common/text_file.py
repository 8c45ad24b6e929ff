"""Reads text files from any editor: with a byte order mark, in UTF-16, with the line ends of any system."""

from __future__ import annotations

import codecs
import re
from pathlib import Path


def read(path: Path) -> str:
    """The file's text, with lines that end with a line feed; raises OSError, or ValueError if it is not text."""
    content = path.read_bytes()
    is_utf_16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = content.decode("utf-16" if is_utf_16 else "utf-8-sig")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def decode_lossy(content: bytes) -> str:
    """As `read`, for formats that ignore all but ASCII: bytes of other encodings become U+FFFD."""
    # Without a mark, UTF-16 shows in the zero byte of its first character.
    is_little = content.startswith(codecs.BOM_UTF16_LE) or content[1:2] == b"\0"
    is_big = content.startswith((codecs.BOM_UTF16_BE, b"\0"))
    text = content.decode("utf-16-le" if is_little else "utf-16-be" if is_big else "utf-8", errors="replace")
    # `cat` keeps the mark of each file, and `copy` on Windows appends U+001A.
    return re.sub("\r\n?", "\n", re.sub("[\ufeff\x1a]", "", text))
